//! Memory and processor time of this process.

use std::time::Duration;

/// Returns the resident memory in bytes.
pub fn resident() -> u64 {
    let pages: u64 = std::fs::read_to_string("/proc/self/statm").unwrap().split(' ').nth(1).unwrap().parse().unwrap();
    pages * 4096
}

/// Processor time that this process has used so far.
pub fn cpu() -> Duration {
    cpu_in(&std::fs::read_to_string("/proc/self/stat").unwrap())
}

/// The same, with that of all descendants that have ended and were waited for.
pub fn cpu_with_children() -> Duration {
    sum_times(&std::fs::read_to_string("/proc/self/stat").unwrap(), 4)
}

/// Reads the processor time from the `stat` file of a process or a thread.
pub fn cpu_in(stat: &str) -> Duration {
    sum_times(stat, 2)
}

/// Adds up fields from the 14th on: user and system time, then those of the children, in hundredths of a second.
fn sum_times(stat: &str, count: usize) -> Duration {
    // The program's name, in parentheses, may hold spaces.
    let fields = stat.rsplit_once(')').unwrap().1.split_whitespace().skip(11).take(count);
    Duration::from_millis(fields.map(|field| field.parse::<u64>().unwrap()).sum::<u64>() * 10)
}
