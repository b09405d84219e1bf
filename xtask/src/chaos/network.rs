//! One network namespace for each node. The run's own namespace routes between them, and drops packets by policy rules.
//!
//! Node N has an address in `10.0.N.0/24`. Packets are dropped in the router, so the sender gets no error.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io::Write;
use std::process::Command;

use anyhow::{Context, Result};
use eigenshift_testing::setup::workspace;

use super::NODES;

pub const RAFT_PORT: u16 = 7101;
pub const HTTP_PORT: u16 = 8101;
/// The router's address at which the RPC endpoints listen.
pub const RPC_ADDRESS: &str = "10.1.0.1";
pub const RPC_NAME: &str = "rpc.test";
pub const ALL_NODES: &str = "10.0.0.0/16";

/// Priority of the rules that [`heal`] removes.
const TEMPORARY_RULE_PRIORITY: u16 = 10;
const PERMANENT_RULE_PRIORITY: u16 = 20;

/// A node's host name, which is also the name of its namespace.
pub fn name(node: u8) -> String {
    format!("node-{node}.test")
}

pub struct Network {
    /// The last byte of each node's address. It has three digits, so the hosts file keeps its length.
    hosts: BTreeMap<u8, u8>,
    /// Source and destination of each stalled connection.
    stalled: BTreeSet<(String, String)>,
}

impl Network {
    /// Must run in private network and mount namespaces.
    pub fn create() -> Result<Self> {
        shell("mount -n -t proc proc /proc")?;
        // This keeps the namespaces' names private, and hides the sockets of the machine's resolvers.
        shell("mount -n -t tmpfs tmpfs /run")?;
        shell("touch /run/hosts && mount -n --bind /run/hosts /etc/hosts")?;
        shell(&format!("ip link set lo up && ip address add {RPC_ADDRESS}/32 dev lo"))?;
        std::fs::write("/proc/sys/net/ipv4/ip_forward", "1").context("cannot enable IP forwarding")?;
        let mut network = Self { hosts: BTreeMap::new(), stalled: BTreeSet::new() };
        for node in 1..=NODES {
            let name = name(node);
            shell(&format!("ip netns add {name} && ip link add to-{node} type veth peer name eth0 netns {name}"))?;
            shell(&format!("ip address add 10.0.{node}.1/24 dev to-{node} && ip link set to-{node} up"))?;
            shell(&format!("ip -n {name} link set lo up && ip -n {name} link set eth0 up"))?;
            network.readdress(node)?;
        }
        Ok(network)
    }

    /// Replaces a node's address, and points its name at the new one.
    pub fn readdress(&mut self, node: u8) -> Result<()> {
        let host = self.hosts.entry(node).and_modify(|host| *host = 100 + (*host - 99) % 100).or_insert(100);
        let ip = format!("ip -4 -n {}", name(node));
        shell(&format!("{ip} address flush dev eth0 && {ip} address add 10.0.{node}.{host}/24 dev eth0"))?;
        shell(&format!("{ip} route replace default via 10.0.{node}.1"))?;
        let mut text = format!("127.0.0.1 localhost\n{RPC_ADDRESS} {RPC_NAME}\n");
        text.extend(self.hosts.iter().map(|(node, host)| format!("10.0.{node}.{host} {}\n", name(*node))));
        // Overwrite the file without truncating it: a concurrent lookup must not see an empty file.
        Ok(File::options().write(true).open("/run/hosts")?.write_all(text.as_bytes())?)
    }

    /// Drops all further packets of a node's current connections to its peers.
    pub fn stall_peers(&mut self, node: u8) -> Result<()> {
        for line in shell(&format!("ss -N {} -Htn state established dst {ALL_NODES}", name(node)))?.lines() {
            let mut fields = line.split_whitespace().skip(2);
            let (local, peer) = fields.next().zip(fields.next()).with_context(|| format!("ss printed {line:?}"))?;
            for (from, to) in [(local, peer), (peer, local)] {
                if self.stalled.insert((from.to_owned(), to.to_owned())) {
                    let ends = format!("from {} to {}", from.replace(':', " sport "), to.replace(':', " dport "));
                    blackhole(PERMANENT_RULE_PRIORITY, &format!("ipproto tcp {ends}"))?;
                }
            }
        }
        Ok(())
    }
}

/// Drops all packets between these nodes and the others.
pub fn partition(side: &[u8]) -> Result<()> {
    for other in (1..=NODES).filter(|node| !side.contains(node)) {
        for node in side {
            blackhole(TEMPORARY_RULE_PRIORITY, &format!("from 10.0.{node}.0/24 to 10.0.{other}.0/24"))?;
            blackhole(TEMPORARY_RULE_PRIORITY, &format!("from 10.0.{other}.0/24 to 10.0.{node}.0/24"))?;
        }
    }
    Ok(())
}

/// Drops the packets from one node to the listeners of another. Connections in the opposite direction work.
pub fn block(from: u8, to: u8) -> Result<()> {
    [RAFT_PORT, HTTP_PORT].into_iter().try_for_each(|port| {
        blackhole(TEMPORARY_RULE_PRIORITY, &format!("from 10.0.{from}.0/24 to 10.0.{to}.0/24 ipproto tcp dport {port}"))
    })
}

/// Ends all partitions and blocks. Stalled connections stay stalled.
pub fn heal() -> Result<()> {
    shell(&format!("ip rule flush priority {TEMPORARY_RULE_PRIORITY}")).map(drop)
}

/// Resets a node's connections to an address or a subnet.
pub fn reset(node: u8, destination: &str) -> Result<()> {
    shell(&format!("ss -N {} -Htn --kill state established dst {destination}", name(node))).map(drop)
}

fn blackhole(priority: u16, selector: &str) -> Result<()> {
    shell(&format!("ip rule add priority {priority} {selector} blackhole")).map(drop)
}

pub fn shell(script: &str) -> Result<String> {
    workspace::run_quietly(Command::new("sh").args(["-c", script]), &format!("`{script}`"))
}
