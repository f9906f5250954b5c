//! Fits unit costs to measured CPU times, such as the cost of one call and of one sample.

/// Number of rounds of coordinate descent. It converges slowly where counts are correlated.
const ROUNDS: usize = 100_000;

/// A CPU time, and how many units of each kind of work caused it.
#[derive(Debug)]
pub struct Observation {
    /// The number of units of each kind.
    pub counts: Vec<f64>,
    /// The CPU time.
    pub seconds: f64,
}

/// The CPU seconds of one unit of each kind.
#[derive(Debug)]
pub struct UnitCosts(pub Vec<f64>);

impl UnitCosts {
    /// Finds the non-negative costs with the least sum of squared relative errors.
    pub fn fit(observations: &[&Observation]) -> Self {
        let mut costs = Self(vec![0.0; observations.first().map_or(0, |first| first.counts.len())]);
        for kind in (0..costs.0.len()).cycle().take(ROUNDS) {
            let weight = |observation: &Observation| observation.counts[kind] / observation.seconds;
            let slope: f64 = observations.iter().map(|one| weight(one) * costs.relative_error(one)).sum();
            let curvature: f64 = observations.iter().map(|one| weight(one).powi(2)).sum();
            costs.0[kind] = (costs.0[kind] - slope / curvature).max(0.0);
        }
        costs
    }

    /// By how much the costs overestimate an observation, as a fraction of it.
    pub fn relative_error(&self, observation: &Observation) -> f64 {
        let predicted: f64 = self.0.iter().zip(&observation.counts).map(|(cost, count)| cost * count).sum();
        predicted / observation.seconds - 1.0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn exact_costs_are_found_and_none_is_negative() {
        let fit = |rows: [(f64, f64, f64); 2]| {
            let observations = rows.map(|(a, b, seconds)| Observation { counts: vec![a, b], seconds });
            UnitCosts::fit(&observations.each_ref()).0
        };
        let costs = fit([(1.0, 10.0, 32.0), (4.0, 1.0, 11.0)]);
        assert!((costs[0] - 2.0).abs() < 1e-9 && (costs[1] - 3.0).abs() < 1e-9, "{costs:?}");
        assert_eq!(fit([(1.0, 1.0, 5.0), (1.0, 9.0, 4.0)])[1], 0.0);
    }
}
