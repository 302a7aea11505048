//! Prints benchmark results as text or as one JSON object, together with their targets ("gates").

use serde::Serialize;

use crate::common::exit::{Failure, Outcome};
use crate::common::output::{Format, print_speeds};

/// A target for one measurement, and whether it was met.
#[derive(Clone, Debug, Serialize)]
pub struct MeasurementTarget {
    /// Name of the measurement.
    pub what: &'static str,
    /// The measured value.
    pub is: f64,
    /// The target.
    pub wanted: f64,
    /// Whether the target was met.
    pub met: bool,
}

impl MeasurementTarget {
    /// Creates a pass/fail benchmark target named `what`. It is met if the measurement (the parameter `is`) does not
    /// exceed the limit `wanted`.
    pub fn at_most(what: &'static str, is: f64, wanted: f64) -> MeasurementTarget {
        MeasurementTarget { what, is, wanted, met: is <= wanted }
    }

    /// Creates a benchmark target named `what`. It is met if the measured value, given in the parameter `is`, is at
    /// least `wanted`.
    pub fn at_least(what: &'static str, is: f64, wanted: f64) -> MeasurementTarget {
        MeasurementTarget { what, is, wanted, met: is >= wanted }
    }

    /// Formats the measurement, its target and whether the target was met.
    pub fn to_text(&self) -> String {
        let verdict = if self.met { "met" } else { "missed" };
        format!("{}: {} (target {}): {verdict}", self.what, format_rounded(self.is), format_rounded(self.wanted))
    }
}

/// Formats a measured value with about three significant digits, which is enough to compare it with its performance
/// target.
fn format_rounded(value: f64) -> String {
    if value.abs() >= 100.0 { format!("{value:.0}") } else { format!("{value:.2}") }
}

/// The results of a benchmark.
pub trait Printable: Serialize {
    /// Returns (label, text) rows for text output.
    fn rows(&self) -> Vec<(&'static str, String)>;
    /// Returns the targets.
    fn gates(&self) -> &[MeasurementTarget];
    /// Returns the number of faults that the checker found, normally 0.
    fn faults(&self) -> u64;
}

/// Prints the results. Fails if the checker found any fault.
pub fn print_report(report: &impl Printable, format: Format) -> Outcome {
    let rows = report.rows().into_iter().chain(report.gates().iter().map(|gate| ("gate", gate.to_text())));
    print_speeds(report, &rows.collect::<Vec<_>>(), format)?;
    match report.faults() {
        0 => Ok(()),
        faults => Err(Failure::Mismatch(format!("the delivery checker found {faults} faults (see the results)"))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_target_reports_its_value_and_whether_it_was_met() {
        assert_eq!(
            MeasurementTarget::at_most("p99 over the floor", 2.5, 2.0).to_text(),
            "p99 over the floor: 2.50 (target 2.00): missed"
        );
        assert_eq!(
            MeasurementTarget::at_least("a second", 612_000.4, 500_000.0).to_text(),
            "a second: 612000 (target 500000): met"
        );
        // A missing measurement does not meet its target.
        assert!(
            !MeasurementTarget::at_most("nothing", f64::NAN, 1.0).met
                && !MeasurementTarget::at_least("nothing", f64::NAN, 1.0).met
        );
    }
}
