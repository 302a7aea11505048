//! Process memory from /proc, and a linear fit to estimate the cost per item.

/// Returns a process's resident bytes, or `None` if the system does not provide them.
pub fn resident_bytes(pid: u32) -> Option<u64> {
    status_bytes(pid, "VmRSS:")
}

/// Like [`resident_bytes`], without the pages of files such as the program, which the kernel maps and drops at will.
pub fn anonymous_bytes(pid: u32) -> Option<u64> {
    status_bytes(pid, "RssAnon:")
}

fn status_bytes(pid: u32, label: &str) -> Option<u64> {
    let status = std::fs::read_to_string(format!("/proc/{pid}/status")).ok()?;
    let line = status.lines().find_map(|line| line.strip_prefix(label))?;
    let kib: u64 = line.trim().trim_end_matches("kB").trim().parse().ok()?;
    Some(kib << 10)
}

/// Returns the slope of the least-squares line through the points.
pub fn least_squares_slope(points: &[(u64, u64)]) -> f64 {
    let count = points.len() as f64;
    let mean = |of: fn(&(u64, u64)) -> u64| points.iter().map(|point| of(point) as f64).sum::<f64>() / count;
    let (x, y) = (mean(|point| point.0), mean(|point| point.1));
    let sum = |of: &dyn Fn(f64, f64) -> f64| points.iter().map(|p| of(p.0 as f64 - x, p.1 as f64 - y)).sum::<f64>();
    sum(&|dx, dy| dx * dy) / sum(&|dx, _| dx * dx)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_slope_excludes_the_fixed_baseline() {
        assert_eq!(least_squares_slope(&[(0, 5000), (10, 6000), (20, 7000)]), 100.0);
        assert!((least_squares_slope(&[(10, 1000), (20, 2100), (30, 2900)]) - 95.0).abs() < 1e-9);
        assert!(least_squares_slope(&[(10, 1000)]).is_nan());
    }

    #[test]
    fn resident_memory_is_read_for_a_live_process_only() {
        assert!(resident_bytes(std::process::id()).unwrap() > 1 << 20);
        assert_eq!(resident_bytes(u32::MAX), None);
    }
}
