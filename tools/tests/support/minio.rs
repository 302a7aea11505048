//! A real S3-compatible store, MinIO, on an operator's loopback address.
//!
//! The environment variable `MINIO` gives the MinIO executable, as in `.ci/run`. If it is unset, `PATH` is searched.

use std::io::{Read, Write};
use std::net::TcpStream;

use skein_test_support::{has_programs, wait_for_blocking};

use crate::support::manual::Operator;

pub const ADDRESS: &str = "127.0.0.1:9000";
pub const USER_AND_PASSWORD: &str = "skein-test";

/// Starts MinIO with one empty bucket, and points the operator's `AWS_*` variables at it. Returns false if MinIO is
/// not installed, and the test must be skipped.
pub fn start(operator: &mut Operator, bucket: &str) -> bool {
    let address = operator.localize(ADDRESS);
    for name in ["AWS_ENDPOINT_URL", "AWS_ENDPOINT_URL_S3"] {
        operator.export(name, &format!("http://{address}"));
    }
    for name in ["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY", "MINIO_ROOT_USER", "MINIO_ROOT_PASSWORD"] {
        operator.export(name, USER_AND_PASSWORD);
    }
    if !has_programs(&[std::env::var("MINIO").as_deref().unwrap_or("minio")]) {
        return false;
    }
    // Disable MinIO's update check and web console, and make it reserve little memory.
    operator.run(&format!(
        "mkdir -p minio/{bucket}
         MINIO_UPDATE=off MINIO_BROWSER=off MINIO_CI_CD=1 \"${{MINIO:-minio}}\" server --quiet --address {ADDRESS} minio &"
    ));
    wait_for_blocking("MinIO to become ready", || is_ready(&address).unwrap_or(false));
    true
}

fn is_ready(address: &str) -> std::io::Result<bool> {
    let (mut stream, mut answer) = (TcpStream::connect(address)?, String::new());
    stream.write_all(b"GET /minio/health/cluster HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n")?;
    stream.read_to_string(&mut answer)?;
    Ok(answer.starts_with("HTTP/1.1 200"))
}
