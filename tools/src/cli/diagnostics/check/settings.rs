//! Checks of the configuration, and of the keys and certificates that it names.

use gateway::config::Config;
use gateway::node::{CertificateReport, inspect_files, memory_plan_for_data_dir};

use super::{Finding, Verdict};
use crate::cli::config::environment;

pub(super) const CONFIGURATION: &str = "configuration";
pub(super) const FILES: &str = "files";
const CERTIFICATES: &str = "certificates";

/// Reports the warnings about a configuration that was loaded successfully.
pub(super) fn check_configuration(config: &Config) -> Vec<Finding> {
    let mut warnings = config.value_warnings.clone();
    warnings.extend(environment().1);
    warnings.extend(memory_plan_for_data_dir(config).warnings());
    if config.dev {
        warnings.push("--dev creates accounts with published passwords, so it is not for production".into());
    }
    if warnings.is_empty() {
        return vec![Finding::new(CONFIGURATION, Verdict::Ok, "every key is valid")];
    }
    warnings.into_iter().map(|warning| Finding::new(CONFIGURATION, Verdict::Warning, warning)).collect()
}

/// Checks the configured files and the certificates. Both checks are made together, because a file may be a pipe that
/// can be read only once.
pub(super) fn check_files_and_certificates(config: &Config) -> Vec<Finding> {
    let report = match inspect_files(config) {
        Ok(report) => report,
        Err(error) => {
            let skipped = Finding::new(CERTIFICATES, Verdict::Skipped, "a configured file cannot be used");
            return vec![Finding::new(FILES, Verdict::Failed, error.to_string()), skipped];
        }
    };
    let mut findings = Vec::new();
    for path in &report.missing {
        let detail = format!("{} does not exist; create it with skein config init-keys", path.display());
        findings.push(Finding::new(FILES, Verdict::Failed, detail));
    }
    if findings.is_empty() {
        findings.push(Finding::new(FILES, Verdict::Ok, "the configured keys and credentials can be read"));
    }
    if report.certificates.is_empty() {
        findings.push(Finding::new(CERTIFICATES, Verdict::Skipped, "no certificate is configured"));
    }
    findings.extend(report.certificates.iter().map(certificate_finding));
    let is_about_expiry = |warning: &String| report.certificates.iter().any(|it| it.warning.as_ref() == Some(warning));
    for warning in report.warnings.iter().filter(|warning| !is_about_expiry(warning)) {
        findings.push(Finding::new(CERTIFICATES, Verdict::Warning, warning));
    }
    findings
}

fn certificate_finding(certificate: &CertificateReport) -> Finding {
    let Some(warning) = &certificate.warning else {
        let until = humantime::format_rfc3339_seconds(certificate.expires);
        return Finding::new(CERTIFICATES, Verdict::Ok, format!("{} is valid until {until}", certificate.key));
    };
    Finding::new(CERTIFICATES, if certificate.is_valid { Verdict::Warning } else { Verdict::Failed }, warning)
}
