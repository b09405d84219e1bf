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

/// Reads the processor time from the `stat` file of a process or a thread: fields 14 and 15, in hundredths of a second.
pub fn cpu_in(stat: &str) -> Duration {
    // The program's name, in parentheses, may hold spaces.
    let fields: Vec<&str> = stat.rsplit_once(')').unwrap().1.split_whitespace().collect();
    let ticks: u64 = fields[11..13].iter().map(|field| field.parse::<u64>().unwrap()).sum();
    Duration::from_millis(ticks * 10)
}
