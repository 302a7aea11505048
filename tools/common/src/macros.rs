//! Replacements for the standard print macros, which panic if a stream is closed or its disk is full.
//!
//! These macros shadow the standard ones in every crate that imports them with `#[macro_use]`. See
//! [`stdio`](super::stdio) for how write errors are handled.

#[doc(hidden)]
#[macro_export]
macro_rules! print {
    ($($argument:tt)*) => { $crate::stdio::write_stdout(&format!($($argument)*)) };
}

#[doc(hidden)]
#[macro_export]
macro_rules! println {
    () => { print!("\n") };
    ($($argument:tt)*) => { print!("{}\n", format_args!($($argument)*)) };
}

#[doc(hidden)]
#[macro_export]
macro_rules! eprint {
    ($($argument:tt)*) => { $crate::stdio::write_stderr(format!($($argument)*).as_bytes()) };
}

#[doc(hidden)]
#[macro_export]
macro_rules! eprintln {
    () => { eprint!("\n") };
    ($($argument:tt)*) => { eprint!("{}\n", format_args!($($argument)*)) };
}
