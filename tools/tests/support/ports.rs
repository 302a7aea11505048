//! Reserved ports in the forms that commands take.
//!
//! Each port holds a file descriptor, and together the tests need more than the usual soft limit of 1,024.

use skein_test_support::{raise_open_file_limit, reserve_port, reserve_port_range};

/// Reserves `N` loopback addresses.
pub fn free_addresses<const N: usize>() -> [String; N] {
    raise_open_file_limit();
    [(); N].map(|()| reserve_port().to_string())
}

/// Reserves the ports of a `skein dev cluster`, and returns its `--base-port`, which is a multiple of 100.
pub fn reserve_base_port(has_gateways: bool) -> u16 {
    raise_open_file_limit();
    let base = reserve_port_range(if has_gateways { 200 } else { 100 });
    assert_eq!(base % 100, 0);
    base
}
