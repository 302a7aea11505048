//! The memory of the machine, of this process's control group (v1 or v2), and of the process itself, read from Linux.
//!
//! If a `/proc` or cgroup file is missing or malformed, the memory limit that it would report is treated as absent.

use std::path::Path;

/// The default budget if the system reports no memory size.
const FALLBACK_BYTES: u64 = 4 << 30;

/// The system's limits on this process's memory, in bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct SystemMemory {
    pub(super) machine: Option<u64>,
    /// The lowest limit of the control group and its ancestors, if that is below the machine's memory.
    pub(super) cgroup: Option<u64>,
    /// Whether that limit is only an ancestor's, so that other control groups count against it too.
    pub(super) is_cgroup_shared: bool,
}

impl SystemMemory {
    pub(super) fn read() -> SystemMemory {
        SystemMemory::read_memory_limits_under_root(Path::new("/"))
    }

    /// Reads the memory limits from the `proc` and cgroup files under the directory `root`.
    pub(super) fn read_memory_limits_under_root(root: &Path) -> SystemMemory {
        let read = |path| std::fs::read_to_string(root.join(path)).unwrap_or_default();
        let machine = parse_kib_field(&read("proc/meminfo"), "MemTotal:");
        let (groups, mounts) = (read("proc/self/cgroup"), read("proc/self/mountinfo"));
        let lowest = mounts.lines().filter_map(|mount| cgroup_limit(root, mount, &groups)).min();
        // cgroup v1 reports "no limit" as a number near 2^63.
        let (cgroup, is_shared) = lowest.filter(|(limit, _)| *limit < machine.unwrap_or(1 << 62)).unzip();
        SystemMemory { machine, cgroup, is_cgroup_shared: is_shared == Some(true) }
    }

    /// Returns the default memory budget, and the source of the limit from which it is derived. The source matters: a
    /// process shares its own cgroup's memory only with the page cache and its socket buffers, but the memory of a parent
    /// cgroup or of the machine with other programs.
    pub(super) fn default_budget(self) -> (u64, &'static str) {
        match (self.cgroup, self.machine) {
            (Some(limit), _) if self.is_cgroup_shared => (limit / 2, "cgroup"),
            (Some(limit), _) => (limit / 4 * 3, "cgroup"),
            (None, Some(memory)) => (memory / 2, "machine"),
            (None, None) => (FALLBACK_BYTES, "fallback"),
        }
    }

    /// The most memory that the process can use, and the source of that limit: "cgroup" or "machine".
    pub(super) fn limit(self) -> Option<(u64, &'static str)> {
        self.cgroup.map(|limit| (limit, "cgroup")).or(self.machine.map(|memory| (memory, "machine")))
    }
}

/// The resident set size of this process.
pub(crate) fn resident_bytes() -> Option<u64> {
    parse_kib_field(&std::fs::read_to_string("/proc/self/status").ok()?, "VmRSS:")
}

/// Returns the lowest memory limit among this process's cgroup and its ancestors up to the mount point, and whether
/// only an ancestor has it. `mount` is a line of `mountinfo` for a hierarchy with the memory controller.
fn cgroup_limit(root: &Path, mount: &str, groups: &str) -> Option<(u64, bool)> {
    let (place, kind) = mount.split_once(" - ")?;
    let (place, kind): (Vec<&str>, Vec<&str>) = (place.split(' ').collect(), kind.split(' ').collect());
    let has_memory = |list: &str| list.split(',').any(|name| name == "memory");
    let (is_v2, files): (bool, &[&str]) = match *kind.first()? {
        "cgroup2" => (true, &["memory.max", "memory.high"]),
        "cgroup" if has_memory(kind.get(2)?) => (false, &["memory.limit_in_bytes"]),
        _ => return None,
    };
    let group = groups.lines().find_map(|line| {
        let (controllers, path) = line.split_once(':')?.1.split_once(':')?;
        (if is_v2 { controllers.is_empty() } else { has_memory(controllers) }).then_some(path)
    })?;
    // In a container, the mount point is the container's own cgroup, but `/proc/self/cgroup` may still show that
    // cgroup's full path.
    let below_mount = Path::new(group).strip_prefix(place.get(3)?).unwrap_or(Path::new(""));
    let mount_point = root.join(place.get(4)?.trim_start_matches('/'));
    let read = |group, file| std::fs::read_to_string(mount_point.join(group).join(file)).ok()?.trim().parse().ok();
    let limit_of = |group| files.iter().filter_map(|file| read(group, file)).min();
    below_mount.ancestors().filter_map(|group| Some((limit_of(group)?, group != below_mount))).min()
}

/// Parses a line such as `MemTotal:  24680448 kB` into a number of bytes.
fn parse_kib_field(text: &str, name: &str) -> Option<u64> {
    let value = text.lines().find_map(|line| line.strip_prefix(name))?;
    value.trim().strip_suffix("kB")?.trim().parse::<u64>().ok()?.checked_mul(1024)
}
