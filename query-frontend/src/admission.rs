//! Query admission: one fair queue limits concurrent reads, and a second one runs queries one at a time after
//! they ran out of memory.

use std::time::Duration;

use prometheus_client::metrics::gauge::Gauge;
use saturn_model::{Limits, Memory, TenantId};

use crate::QueryError;
use crate::line::{Line, LineIsFull, Place, Standing};

/// How often a query that waits for memory checks whether enough is free.
const LOOK_EVERY: Duration = Duration::from_millis(50);

/// The tenants, limits and caller of a read request.
#[derive(Clone, Debug)]
pub struct Asker {
    /// The tenants whose data is queried. Never empty.
    pub tenants: Vec<TenantId>,
    /// The limits that apply to these tenants.
    pub limits: Limits,
    /// Whether the request goes ahead of other queued requests.
    pub is_critical: bool,
    /// The caller's name, for the query log.
    pub by: String,
}

/// The queues of read requests.
pub(crate) struct Admission {
    line: Line,
    /// Queue for queries that ran out of memory while other queries were running.
    heavy: Line,
    memory: Memory,
}

/// Permission to read. Dropping it admits the next request.
pub struct Turn {
    _place: Place,
    _heavy: Option<Place>,
}

impl Admission {
    /// Creates the queues. The gauge `running` counts admitted requests.
    pub(crate) fn new((running_max, queue_max): (usize, usize), running: Gauge, memory: Memory) -> Self {
        let heavy = Line::new((1, queue_max), Gauge::default());
        Self { line: Line::new((running_max, queue_max), running), heavy, memory }
    }

    /// Waits until the request may run.
    pub(crate) async fn turn(&self, asker: &Asker) -> Result<Turn, QueryError> {
        Ok(Turn { _place: self.line.place(standing(asker)).await?, _heavy: None })
    }

    /// Admits a request that ran out of memory: waits until no other such request runs and half of the memory
    /// is free.
    pub(crate) async fn turn_of_heavy(&self, asker: &Asker) -> Result<Turn, QueryError> {
        let heavy = self.heavy.place(standing(asker)).await?;
        while self.memory.taken() > self.memory.bytes_max() / 2 {
            tokio::time::sleep(LOOK_EVERY).await;
        }
        Ok(Turn { _place: self.line.place(standing(asker)).await?, _heavy: Some(heavy) })
    }
}

fn standing(asker: &Asker) -> Standing {
    let tenant = asker.tenants.first().expect("somebody's data is asked for").clone();
    Standing { tenant, is_critical: asker.is_critical, running_max: asker.limits.queries_running_max }
}

impl From<LineIsFull> for QueryError {
    fn from(full: LineIsFull) -> Self {
        Self::Overloaded { running_max: full.running_max, queue_max: full.queue_max }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn admission(running: usize, queue: usize, memory: &Memory) -> Admission {
        Admission::new((running, queue), Gauge::default(), memory.clone())
    }

    fn asker(tenant: &str) -> Asker {
        let tenants = vec![TenantId::new(tenant).expect("valid")];
        Asker { tenants, limits: Limits::default(), is_critical: false, by: String::new() }
    }

    #[tokio::test(start_paused = true)]
    async fn heavy_ones_wait_for_memory_and_for_each_other() {
        let memory = Memory::new(100);
        let admission = admission(9, 9, &memory);
        let taken = memory.take(60).expect("fits");
        let begun = tokio::time::Instant::now();
        let first = async {
            let turn = admission.turn_of_heavy(&asker("a")).await.expect("some time");
            let waited = begun.elapsed();
            tokio::time::sleep(Duration::from_secs(5)).await;
            drop(turn);
            waited
        };
        let second = async {
            admission.turn_of_heavy(&asker("a")).await.map(drop).expect("some time");
            begun.elapsed()
        };
        let free = async {
            tokio::time::sleep(Duration::from_secs(2)).await;
            drop(taken);
        };
        let (first, second, ()) = tokio::join!(first, second, free);
        assert_eq!((first.as_secs(), second.as_secs()), (2, 7));
    }
}
