use super::super::{Sources, load};
use super::*;

const GIB: u64 = 1 << 30;
const LARGE_MACHINE: SystemMemory = SystemMemory { machine: Some(64 * GIB), cgroup: None, is_cgroup_shared: false };
const V1_MOUNT: &str = "40 36 0:36 / /sys/fs/cgroup/memory rw,relatime - cgroup cgroup rw,memory\n";
const V2_MOUNT: &str = "46 36 0:42 / /sys/fs/cgroup rw,relatime shared:4 - cgroup2 cgroup2 rw\n";

/// Sources for a node with 64 shards, unless `flags` set another number.
fn sources_with_flags(flags: &[(&str, &str)]) -> Sources {
    Sources {
        flags: [("shards", "64")].iter().chain(flags).map(|(key, text)| (key.to_string(), text.to_string())).collect(),
        ..Sources::default()
    }
}

pub(super) fn plan_with_settings(settings: &[(&str, &str)]) -> MemoryPlan {
    MemoryPlan::for_system(&load(&sources_with_flags(settings)).unwrap(), LARGE_MACHINE)
}

/// Reads the memory of a fake 8 GiB machine that also has these files.
fn read_fake_system(files: &[(&str, &str)]) -> SystemMemory {
    let root = tempfile::tempdir().unwrap();
    for (path, text) in [("proc/meminfo", "MemTotal:        8388608 kB\n")].iter().chain(files) {
        let path = root.path().join(path);
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(path, text).unwrap();
    }
    SystemMemory::read_memory_limits_under_root(root.path())
}

#[test]
fn the_default_is_three_quarters_of_the_cgroups_own_limit_or_half_of_a_lower_shared_one() {
    for (slice, mib) in [("max\n", 1536), ("2147483648\n", 1536), ("1073741824\n", 512)] {
        let found = read_fake_system(&[
            ("proc/self/cgroup", "0::/system.slice/skein.service\n"),
            ("proc/self/mountinfo", V2_MOUNT),
            ("sys/fs/cgroup/system.slice/skein.service/memory.max", "max\n"),
            ("sys/fs/cgroup/system.slice/skein.service/memory.high", "2147483648\n"),
            ("sys/fs/cgroup/system.slice/memory.max", slice),
        ]);
        assert_eq!(found.default_budget(), (mib * MIB, "cgroup"));
    }
}

#[test]
fn a_cgroup_v1_limit_is_found_on_a_host_and_in_a_container() {
    let groups = ("proc/self/cgroup", "5:cpu,cpuacct:/other\n4:memory:/docker/abc\n0::/\n");
    let limit = "1073741824\n";
    let host =
        [groups, ("proc/self/mountinfo", V1_MOUNT), ("sys/fs/cgroup/memory/docker/abc/memory.limit_in_bytes", limit)];
    assert_eq!(read_fake_system(&host).cgroup, Some(GIB));
    let mount = V1_MOUNT.replace(" / ", " /docker/abc ");
    let container = [groups, ("proc/self/mountinfo", &mount), ("sys/fs/cgroup/memory/memory.limit_in_bytes", limit)];
    assert_eq!(read_fake_system(&container).cgroup, Some(GIB));
}

#[test]
fn without_a_cgroup_limit_the_default_is_half_of_the_machine() {
    for limit in ["9223372036854771712\n", "nonsense", ""] {
        let found = read_fake_system(&[
            ("proc/self/cgroup", "4:memory:/\n"),
            ("proc/self/mountinfo", V1_MOUNT),
            ("sys/fs/cgroup/memory/memory.limit_in_bytes", limit),
        ]);
        assert_eq!(found.default_budget(), (4 * GIB, "machine"), "{limit}");
    }
    assert_eq!(read_fake_system(&[("proc/meminfo", "")]).default_budget().1, "fallback");
}

#[test]
fn a_derived_budget_never_keeps_a_node_from_starting() {
    let config = Config { shards: 64, ..Config::default() };
    let plan = MemoryPlan::for_system(&config, SystemMemory { cgroup: Some(100 * MIB), ..LARGE_MACHINE });
    assert_eq!(plan.budget(), Size(160 * MIB));
    assert_eq!(plan.warnings(), ["the memory budget of 160MiB exceeds the 100MiB available in the cgroup"]);
}

#[test]
fn a_too_small_or_malformed_budget_is_rejected_with_the_key_name() {
    let error = |text| load(&sources_with_flags(&[("process.memory", text)])).unwrap_err().to_string();
    for text in ["159MiB", "512", "0"] {
        let said = error(text);
        assert!(said.contains("process.memory") && said.contains("64 shards needs at least 160MiB"), "{said}");
    }
    for text in ["lots", "1,5GiB", "-1GiB", "50%", "", "99999999999999GiB"] {
        let said = error(text);
        assert!(said.contains("process.memory") && said.contains(&format!("{text:?}")), "{said}");
    }
}

#[test]
fn process_memory_is_serialized_only_if_it_is_set() {
    assert!(!Config::default().to_toml().contains("memory"));
    assert!(!Config::default().to_toml().contains("explicit"));
    let config = load(&sources_with_flags(&[("process.memory", "512MiB")])).unwrap();
    assert_eq!(toml::from_str::<Config>(&config.to_toml()).unwrap().process.memory, Some(Size(512 * MIB)));
}

#[test]
fn a_large_machine_keeps_the_default_caches_and_gets_smaller_journal_files() {
    let mut expected = Config { shards: 64, ..Config::default() };
    expected.journal.file_bytes = Size(64 * MIB);
    assert_eq!(plan_with_settings(&[]).effective(), expected);
    for key in
        [("journal.keep_for_backups", "true"), (JOURNAL_HELD_FILES_MAX_KEY, "40"), (JOURNAL_FILE_BYTES_KEY, "256MiB")]
    {
        assert_eq!(plan_with_settings(&[key]).effective().journal.file_bytes, Size(256 * MIB), "{key:?}");
    }
}

#[test]
fn every_budget_gives_a_valid_configuration() {
    for (budget, shards) in [("97MiB", "1"), ("160MiB", "64"), ("512MiB", "64"), ("5GiB", "4096"), ("16000000GiB", "2")]
    {
        for block in ["1MiB", "33000001"] {
            let plan = plan_with_settings(&[
                ("process.memory", budget),
                ("shards", shards),
                ("journal.block_bytes_max", block),
            ]);
            assert_eq!(plan.effective().check(), Ok(()), "{budget}, {shards} shards, blocks of {block}");
        }
    }
}

#[test]
fn explicit_settings_override_the_budget_and_warn_if_their_sum_exceeds_it() {
    let budget = ("process.memory", "512MiB");
    assert!(plan_with_settings(&[budget]).warnings().is_empty());
    assert!(plan_with_settings(&[budget, (ROW_CACHE_KEY, "400MiB")]).warnings().is_empty());

    // `sequencer.tail_bytes` is set explicitly to its default value.
    let plan = plan_with_settings(&[budget, (ROW_CACHE_KEY, "400MiB"), (TAIL_BYTES_KEY, "16MiB")]);
    let sequencer = plan.effective().sequencer;
    assert_eq!((sequencer.row_cache_bytes, sequencer.tail_bytes), (Size(400 * MIB), Size(16 * MIB)));
    assert!(sequencer.block_cache_bytes < Size(128 * MIB));
    assert_eq!(plan.shard_memory_budget().tail, CacheLimit::Fixed(16 * MIB));
    let said = plan.warnings().join("\n");
    assert!(said.contains("1424MiB") && said.contains("sequencer.tail_bytes for 64 shards: 1GiB"), "{said}");
}

#[test]
fn only_changed_values_are_explicit_in_a_file_that_lists_every_key() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let mut printed = Config::default();
    printed.sequencer.row_cache_bytes = Size(100 * MIB);
    std::fs::write(file.path(), printed.to_toml()).unwrap();
    let config =
        load(&Sources { file: Some(file.path().into()), ..sources_with_flags(&[(SEAL_AGE_KEY, "10m")]) }).unwrap();
    assert_eq!(MemoryPlan::for_system(&config, LARGE_MACHINE).explicit, BTreeSet::from([ROW_CACHE_KEY, SEAL_AGE_KEY]));
}
