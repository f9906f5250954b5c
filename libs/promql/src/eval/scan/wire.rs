//! The encoding of scans and their results between nodes. Both nodes parse the query, and refer to its nodes by number.

use std::cell::RefCell;
use std::sync::Arc;

use saturn_model::MemoryPool;
use serde::{Deserialize, Serialize};

use super::partial::{Notes, Transferred};
use super::result::Found;
use super::{Scan, ScanResult};
use crate::ast::Expr;
use crate::error::EvalError;
use crate::eval::base::budget::Budget;
use crate::eval::base::params::{EvalParams, IsCancelled, SourceError};
use crate::eval::engine::{Held, NodeKey};
use crate::eval::plan::pipeline::{Pipeline, Sink};
use crate::eval::plan::tree::{NodeId, QueryTree};

/// Raise this if an encoding, the expansion of a macro or the meaning of a pipeline changes. A node declines the scans
/// of other versions, and their series are then read as samples.
const VERSION: u8 = 1;

#[derive(Serialize, Deserialize)]
struct EncodedScan {
    params: EvalParams,
    nodes: usize,
    pipelines: Vec<Pipeline>,
    scalars: Vec<(NodeId, Vec<f64>)>,
}

#[derive(Serialize, Deserialize)]
struct EncodedResult {
    found: Found,
    partials: Vec<(Transferred, Notes)>,
}

impl Scan {
    /// Encodes the part of the scan that runs where the series are stored. Returns `None` if there is none, because
    /// the query returns the samples themselves, or has a standing plan.
    pub fn encode(&self) -> Option<Vec<u8>> {
        let mut pipelines = self.pipelines.clone();
        let mut scalars = Vec::new();
        for pipeline in &mut pipelines {
            if pipeline.sink == Sink::Samples || self.numbers.is_some() {
                return None;
            }
            if pipeline.joined.take().is_some() {
                pipeline.sink = Sink::Forwarded;
            }
            for operand in pipeline.held.drain(..) {
                if let Some(Held::Scalar(values)) = self.held.get(&NodeKey::of(self.tree.expr(operand))) {
                    scalars.push((operand, values.clone()));
                }
            }
        }

        let scan =
            EncodedScan { params: self.params.clone(), nodes: self.tree.nodes.len(), pipelines, scalars };
        Some(postcard::to_vec(&(VERSION, scan)).expect("plain data can be encoded"))
    }

    /// Decodes a scan of the query `expr`. Returns `None` if the bytes are invalid, or from another version.
    pub fn decode(bytes: &[u8], expr: Expr, memory: MemoryPool) -> Option<Arc<Self>> {
        let EncodedScan { params, nodes, pipelines, scalars } =
            postcard::from_bytes(bytes.strip_prefix(&[VERSION])?).ok()?;
        let tree = Arc::new(QueryTree::new(Arc::new(expr), &params));

        let is_valid = |pipeline: &Pipeline| {
            pipeline.source.max(pipeline.stored).max(pipeline.outermost()) < nodes
                && pipeline.joined.is_none()
                && pipeline.sink != Sink::Samples
        };
        if nodes != tree.nodes.len() || !pipelines.iter().all(is_valid) {
            return None;
        }

        let held = scalars.into_iter().map(|(id, values)| {
            (values.len() == tree.nodes.get(id)?.wanted.count)
                .then(|| (NodeKey::of(tree.expr(id)), Held::Scalar(values)))
        });
        let held = held.collect::<Option<_>>()?;
        Some(Arc::new(Self {
            budget: Budget::new(&params, memory),
            tree,
            params,
            pipelines,
            held,
            numbers: None,
        }))
    }
}

impl ScanResult {
    /// Encodes the result of a [decoded](Scan::decode) scan.
    ///
    /// # Errors
    ///
    /// If the query fails, exceeds a limit, or is cancelled.
    pub fn encode(self, cancelled: IsCancelled<'_>) -> Result<Vec<u8>, EvalError> {
        let partials =
            self.scan.each_pipeline(self.partials, &RefCell::default(), cancelled, |context, partial| {
                partial.into_transferred(context)
            })?;
        Ok(postcard::to_vec(&EncodedResult { found: self.found, partials })
            .expect("plain data can be encoded"))
    }

    /// Adds a result that another node has encoded, and joins its rows.
    ///
    /// # Errors
    ///
    /// As for [`ScanResult::encode`], and [`EvalError::Source`] if the bytes are invalid.
    pub fn add_encoded(&mut self, bytes: &[u8], cancelled: IsCancelled<'_>) -> Result<(), EvalError> {
        let invalid = || EvalError::from(SourceError::new("another node sent an invalid partial result"));
        let EncodedResult { found, partials } = postcard::from_bytes(bytes).map_err(|_| invalid())?;
        if partials.len() != self.partials.len() {
            return Err(invalid());
        }

        self.found.add(found);
        let pairs = self.partials.iter_mut().zip(partials);
        self.scan.each_pipeline(
            pairs,
            &RefCell::default(),
            cancelled,
            |context, (own, (values, notes))| {
                if own.add_transferred(context, values, notes)? { Ok(()) } else { Err(invalid()) }
            },
        )?;
        Ok(())
    }
}
