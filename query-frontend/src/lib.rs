//! A query's life, from text to answer.
//!
//! [`Frontend::query`] does everything: parse, admit, plan, fetch, evaluate, answer. The crate does not know the
//! network or the storage: data comes through [`SeriesSource`], which the node implements with quorum reads.
//! Every answer says whether it is complete ([`QueryAnswer::missing`]).

mod admission;
mod answers;
mod cores;
mod error;
mod estimate;
mod fetch;
mod filters;
mod frontend;
mod journal;
mod line;
mod metrics;
pub mod tenants;

pub use admission::{Asker, Turn};
pub use error::QueryError;
pub use estimate::{Plan, PlannedRead};
pub use filters::LabelFilters;
pub use frontend::{
    Detail, EarlierAnswers, FetchError, Fetched, Frontend, QueryAnswer, QueryRequest, QueryTime,
    QueryTimings, SeriesSource, Settings, Within,
};
pub use journal::{QueryEnd, QueryEntry};
pub use line::{Line, LineIsFull, Place, Standing};
