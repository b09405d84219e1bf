//! Read the memory limits of this process's control groups, version 1 or 2, at their standard mount points.

use std::path::Path;

use crate::Disk;

const MAX_FILE_BYTES: u64 = 64 * 1024;
const USAGE_FILE: &str = "memory.stat";

struct Layout {
    /// As `/proc/self/cgroup` names it. Empty for version 2.
    controller: &'static str,
    mount: &'static str,
    limit_file: &'static str,
    /// The keys of `memory.stat` for memory in use. The page cache does not count, because the kernel reclaims it.
    used: [&'static str; 2],
}

const LAYOUTS: [Layout; 2] = [
    Layout {
        controller: "memory",
        mount: "/sys/fs/cgroup/memory",
        limit_file: "memory.limit_in_bytes",
        used: ["total_rss", "total_shmem"],
    },
    Layout { controller: "", mount: "/sys/fs/cgroup", limit_file: "memory.max", used: ["anon", "shmem"] },
];

/// Returns the bytes that are left under the tightest limit of this process's cgroup and its ancestors, or `None` if
/// no limit is found. Blocks.
#[must_use]
pub fn cgroup_headroom(disk: &dyn Disk) -> Option<u64> {
    headroom(&|path: &Path| read_text(disk, path))
}

/// Like [`cgroup_headroom`], but ignores the memory in use. Blocks.
#[must_use]
pub fn cgroup_limit(disk: &dyn Disk) -> Option<u64> {
    headroom(&|path: &Path| if path.ends_with(USAGE_FILE) { None } else { read_text(disk, path) })
}

fn read_text(disk: &dyn Disk, path: &Path) -> Option<String> {
    String::from_utf8(disk.read(path, MAX_FILE_BYTES).ok()??).ok()
}

fn headroom(read: &dyn Fn(&Path) -> Option<String>) -> Option<u64> {
    let memberships = read(Path::new("/proc/self/cgroup"))?;
    let tightest = |line: &str| {
        let (controllers, group) = line.split_once(':')?.1.split_once(":/")?;
        let layout = LAYOUTS.into_iter().find(|layout| controllers.split(',').any(|name| name == layout.controller))?;
        // A container may see its own group at the mount point, which is the last ancestor.
        Path::new(group).ancestors().filter_map(|group| layout.headroom(group, read)).min()
    };
    memberships.lines().filter_map(tightest).min()
}

impl Layout {
    fn headroom(&self, group: &Path, read: &dyn Fn(&Path) -> Option<String>) -> Option<u64> {
        let folder = Path::new(self.mount).join(group);
        // Without a limit, version 2 has `max` here, and version 1 a huge number.
        let limit: u64 = read(&folder.join(self.limit_file))?.trim().parse().ok()?;
        let statistics = read(&folder.join(USAGE_FILE)).unwrap_or_default();
        let used =
            statistics.lines().filter_map(|line| line.split_once(' ')).filter(|(key, _)| self.used.contains(key));
        Some(used.filter_map(|(_, bytes)| bytes.parse::<u64>().ok()).fold(limit, u64::saturating_sub))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_tightest_limit_counts_in_both_versions_and_the_page_cache_does_not() {
        for (memberships, expected) in [
            ("0::/pod/node\n", Some(700)),
            ("0::/pod/full\n", Some(0)),
            ("0::/\n", None),
            ("4:memory:/docker/1\n1:cpu:/pod/full\n0::/\n", Some(400)),
            ("malformed", None),
        ] {
            let files = [
                ("/proc/self/cgroup", memberships),
                ("/sys/fs/cgroup/pod/memory.max", "1000\n"),
                ("/sys/fs/cgroup/pod/memory.stat", "anon 200\nfile 600\nshmem 100\nanon_thp 50\n"),
                ("/sys/fs/cgroup/pod/node/memory.max", "max\n"),
                ("/sys/fs/cgroup/pod/full/memory.max", "100\n"),
                ("/sys/fs/cgroup/pod/full/memory.stat", "anon 101\n"),
                ("/sys/fs/cgroup/memory/memory.limit_in_bytes", "500\n"),
                ("/sys/fs/cgroup/memory/memory.stat", "rss 100\ntotal_cache 300\ntotal_rss 100\n"),
            ];
            let read = |path: &Path| files.iter().find(|file| Path::new(file.0) == path).map(|file| file.1.to_owned());
            assert_eq!(headroom(&read), expected, "{memberships}");
        }
    }
}
