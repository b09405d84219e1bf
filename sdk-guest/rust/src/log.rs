//! Write to the operator's log. Writing never blocks. The host drops the lines over its limit per call, and all lines
//! of [`Rotation::next`](crate::Rotation::next).

use std::fmt;

/// The severity of a log line.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Level {
    /// Every step of the plugin.
    Trace,
    /// Details for the plugin's author.
    Debug,
    /// Normal events that an operator may want to see.
    Info,
    /// Unexpected events that the plugin recovers from.
    Warn,
    /// Failures.
    Error,
}

/// Writes one line. The macros [`error!`](crate::error!), [`warn!`](crate::warn!), [`info!`](crate::info!),
/// [`debug!`](crate::debug!) and [`trace!`](crate::trace!) call this function. Outside WebAssembly the line goes to
/// standard error.
pub fn emit(level: Level, message: fmt::Arguments<'_>) {
    #[cfg(target_arch = "wasm32")]
    {
        use crate::wit::lifecycle::eigenshift::avs::log;
        let level = match level {
            Level::Trace => log::Level::Trace,
            Level::Debug => log::Level::Debug,
            Level::Info => log::Level::Info,
            Level::Warn => log::Level::Warn,
            Level::Error => log::Level::Error,
        };
        match message.as_str() {
            Some(text) => log::emit(level, text),
            None => log::emit(level, &message.to_string()),
        }
    }
    #[cfg(not(target_arch = "wasm32"))]
    eprintln!("{level:?}: {message}");
}

/// Makes panics write their message and location to the log. The default hook writes to standard error, which only
/// WASI has, and which the host logs as a warning. Every export calls this function first. Only the first call has an effect.
#[cfg(target_arch = "wasm32")]
pub(crate) fn report_panics() {
    static ONCE: std::sync::Once = std::sync::Once::new();
    ONCE.call_once(|| std::panic::set_hook(Box::new(|panic| emit(Level::Error, format_args!("{panic}")))));
}

/// Does nothing: in a native test, the test harness reports panics.
#[cfg(not(target_arch = "wasm32"))]
pub(crate) fn report_panics() {}

/// Logs at the level trace, with the arguments of `format!`.
#[macro_export]
macro_rules! trace { ($($line:tt)+) => { $crate::log::emit($crate::log::Level::Trace, ::std::format_args!($($line)+)) }; }
/// Logs at the level debug, with the arguments of `format!`.
#[macro_export]
macro_rules! debug { ($($line:tt)+) => { $crate::log::emit($crate::log::Level::Debug, ::std::format_args!($($line)+)) }; }
/// Logs at the level info, with the arguments of `format!`.
#[macro_export]
macro_rules! info { ($($line:tt)+) => { $crate::log::emit($crate::log::Level::Info, ::std::format_args!($($line)+)) }; }
/// Logs at the level warn, with the arguments of `format!`.
#[macro_export]
macro_rules! warn { ($($line:tt)+) => { $crate::log::emit($crate::log::Level::Warn, ::std::format_args!($($line)+)) }; }
/// Logs at the level error, with the arguments of `format!`.
#[macro_export]
macro_rules! error { ($($line:tt)+) => { $crate::log::emit($crate::log::Level::Error, ::std::format_args!($($line)+)) }; }
