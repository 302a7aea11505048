//! Replacements for the standard print macros, which panic if a stream is closed or its disk is full.
//!
//! These macros shadow the standard ones in the whole program. See [`stdio`](super::stdio) for how write errors are
//! handled.

macro_rules! print {
    ($($argument:tt)*) => { $crate::common::stdio::write_stdout(&format!($($argument)*)) };
}

macro_rules! println {
    () => { print!("\n") };
    ($($argument:tt)*) => { print!("{}\n", format_args!($($argument)*)) };
}

macro_rules! eprint {
    ($($argument:tt)*) => { $crate::common::stdio::write_stderr(format!($($argument)*).as_bytes()) };
}

macro_rules! eprintln {
    () => { eprint!("\n") };
    ($($argument:tt)*) => { eprint!("{}\n", format_args!($($argument)*)) };
}
