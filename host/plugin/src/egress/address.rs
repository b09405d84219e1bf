//! The addresses that a plugin must not reach. They are blocked whichever host name resolves to them.

use std::fmt;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::str::FromStr;

use ipnet::IpNet;

use super::{Denied, Host, Pattern, Target, truncate_for_error};

/// Maximum number of addresses that [`filter`] returns.
const MAX_ADDRESSES: usize = 16;

/// Why an address is blocked. [`BLOCKED`] has the ranges.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Blocked {
    /// An address such as `0.0.0.0`. On many systems, dialling it connects to the local machine.
    Unspecified,
    Loopback,
    /// A public address of this node. The request would reach the node's own listeners.
    Own,
    Private,
    LinkLocal,
    /// Carrier-grade NAT (RFC 6598): addresses inside a provider's network.
    Shared,
    /// A cloud's metadata service, which gives the machine's credentials to every program that runs on it.
    Metadata,
    Multicast,
    Broadcast,
    Documentation,
    /// For performance tests between machines (RFC 2544).
    Benchmark,
    /// An IPv6 address that contains an IPv4 address. A translator or tunnel (NAT64, 6to4, Teredo) would deliver the
    /// request to that IPv4 address, which may be a blocked one.
    Embedded,
    /// Any other address that is not part of the public internet.
    Reserved,
}

impl fmt::Display for Blocked {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Unspecified => "the unspecified address",
            Self::Loopback => "this machine",
            Self::Own => "an address of this node",
            Self::Private => "a private address",
            Self::LinkLocal => "a link-local address",
            Self::Shared => "an address inside a provider's network",
            Self::Metadata => "a cloud's metadata service",
            Self::Multicast => "a multicast address",
            Self::Broadcast => "the broadcast address",
            Self::Documentation => "an address for documentation",
            Self::Benchmark => "an address for benchmarks",
            Self::Embedded => "an IPv4 address inside an IPv6 address",
            Self::Reserved => "a reserved address",
        })
    }
}

const fn v4(address: [u8; 4], bits: u8) -> IpNet {
    let [a, b, c, d] = address;
    IpNet::new_assert(IpAddr::V4(Ipv4Addr::new(a, b, c, d)), bits)
}

const fn v6(address: [u16; 8], bits: u8) -> IpNet {
    let [a, b, c, d, e, f, g, h] = address;
    IpNet::new_assert(IpAddr::V6(Ipv6Addr::new(a, b, c, d, e, f, g, h)), bits)
}

/// Every blocked range. The first match wins.
///
/// Sources: the clouds' documentation for metadata services, IANA's special-purpose address registries for the rest.
const BLOCKED: &[(IpNet, Blocked)] = &[
    // AWS, Google, Azure, Oracle and others.
    (v4([169, 254, 169, 254], 32), Blocked::Metadata),
    // AWS: credentials of container tasks.
    (v4([169, 254, 170, 2], 32), Blocked::Metadata),
    // Azure's channel to the host machine. The addresses around it are public.
    (v4([168, 63, 129, 16], 32), Blocked::Metadata),
    // Alibaba.
    (v4([100, 100, 100, 200], 32), Blocked::Metadata),
    // AWS.
    (v6([0xfd00, 0xec2, 0, 0, 0, 0, 0, 0x254], 128), Blocked::Metadata),
    // Google.
    (v6([0xfd20, 0xce, 0, 0, 0, 0, 0, 0x254], 128), Blocked::Metadata),
    // IPv4.
    (v4([0, 0, 0, 0], 8), Blocked::Unspecified),
    (v4([10, 0, 0, 0], 8), Blocked::Private),
    (v4([100, 64, 0, 0], 10), Blocked::Shared),
    (v4([127, 0, 0, 0], 8), Blocked::Loopback),
    (v4([169, 254, 0, 0], 16), Blocked::LinkLocal),
    (v4([172, 16, 0, 0], 12), Blocked::Private),
    (v4([192, 0, 0, 0], 24), Blocked::Reserved),
    (v4([192, 0, 2, 0], 24), Blocked::Documentation),
    (v4([192, 31, 196, 0], 24), Blocked::Reserved),
    (v4([192, 52, 193, 0], 24), Blocked::Reserved),
    // Relays into 6to4.
    (v4([192, 88, 99, 0], 24), Blocked::Embedded),
    (v4([192, 168, 0, 0], 16), Blocked::Private),
    (v4([192, 175, 48, 0], 24), Blocked::Reserved),
    (v4([198, 18, 0, 0], 15), Blocked::Benchmark),
    (v4([198, 51, 100, 0], 24), Blocked::Documentation),
    (v4([203, 0, 113, 0], 24), Blocked::Documentation),
    (v4([233, 252, 0, 0], 24), Blocked::Documentation),
    (v4([224, 0, 0, 0], 4), Blocked::Multicast),
    (v4([255, 255, 255, 255], 32), Blocked::Broadcast),
    (v4([240, 0, 0, 0], 4), Blocked::Reserved),
    // IPv6.
    (v6([0, 0, 0, 0, 0, 0, 0, 0], 128), Blocked::Unspecified),
    (v6([0, 0, 0, 0, 0, 0, 0, 1], 128), Blocked::Loopback),
    // IPv4-compatible. IPv4-mapped addresses become IPv4 addresses before they are looked up here.
    (v6([0, 0, 0, 0, 0, 0, 0, 0], 96), Blocked::Embedded),
    // IPv4-translated (SIIT).
    (v6([0, 0, 0, 0, 0xffff, 0, 0, 0], 96), Blocked::Embedded),
    // NAT64.
    (v6([0x64, 0xff9b, 0, 0, 0, 0, 0, 0], 96), Blocked::Embedded),
    (v6([0x64, 0xff9b, 1, 0, 0, 0, 0, 0], 48), Blocked::Embedded),
    // Teredo.
    (v6([0x2001, 0, 0, 0, 0, 0, 0, 0], 32), Blocked::Embedded),
    (v6([0x2001, 2, 0, 0, 0, 0, 0, 0], 48), Blocked::Benchmark),
    (v6([0x2001, 0, 0, 0, 0, 0, 0, 0], 23), Blocked::Reserved),
    (v6([0x2001, 0xdb8, 0, 0, 0, 0, 0, 0], 32), Blocked::Documentation),
    // 6to4.
    (v6([0x2002, 0, 0, 0, 0, 0, 0, 0], 16), Blocked::Embedded),
    // AS112.
    (v6([0x2620, 0x4f, 0x8000, 0, 0, 0, 0, 0], 48), Blocked::Reserved),
    (v6([0x3fff, 0, 0, 0, 0, 0, 0, 0], 20), Blocked::Documentation),
    (v6([0xfc00, 0, 0, 0, 0, 0, 0, 0], 7), Blocked::Private),
    (v6([0xfe80, 0, 0, 0, 0, 0, 0, 0], 10), Blocked::LinkLocal),
    (v6([0xfec0, 0, 0, 0, 0, 0, 0, 0], 10), Blocked::Private),
    (v6([0xff00, 0, 0, 0, 0, 0, 0, 0], 8), Blocked::Multicast),
    // Everything outside 2000::/3, the only range of public addresses.
    (v6([0, 0, 0, 0, 0, 0, 0, 0], 3), Blocked::Reserved),
    (v6([0x4000, 0, 0, 0, 0, 0, 0, 0], 2), Blocked::Reserved),
    (v6([0x8000, 0, 0, 0, 0, 0, 0, 0], 1), Blocked::Reserved),
];

/// Returns why a canonical address is blocked, or `None` when it is not.
fn blocked_reason(address: IpAddr) -> Option<Blocked> {
    BLOCKED.iter().find(|(range, _)| range.contains(&address)).map(|(_, why)| *why)
}

/// A range of addresses, such as `10.1.0.0/16` or `fd12::/32`, or a single address.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Network(IpNet);

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "{0:?} is not an address range: write one address, or the first address and the prefix length, like 10.1.0.0/16"
)]
pub struct NetworkError(String);

impl Network {
    fn parse(text: &str) -> Option<Self> {
        let range = match text.split_once('/') {
            None => IpNet::from(text.parse::<IpAddr>().ok()?),
            // `u8` would accept `+8`.
            Some((_, bits)) if bits.starts_with('+') => return None,
            // `IpNet` would accept `010.0.0.0/8`, which some programs read as octal. `IpAddr` does not.
            Some((address, bits)) => IpNet::new(address.parse().ok()?, bits.parse().ok()?).ok()?,
        };
        // Reject 10.0.0.5/8: it would allow far more than the operator probably meant.
        let is_first_address = range.addr() == range.network();
        // Addresses are compared in their canonical form, so a range of IPv4-mapped addresses would never match.
        let is_canonical = range.addr() == range.addr().to_canonical();
        (is_first_address && is_canonical).then_some(Self(range))
    }

    fn is_one_address(&self) -> bool {
        self.0.prefix_len() == self.0.max_prefix_len()
    }
}

impl FromStr for Network {
    type Err = NetworkError;

    fn from_str(text: &str) -> Result<Self, NetworkError> {
        Self::parse(text).ok_or_else(|| NetworkError(truncate_for_error(text)))
    }
}

impl fmt::Display for Network {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// The operator's exceptions: blocked addresses that a plugin may reach anyway. By default there are none.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Policy {
    /// Hosts, each with the blocked range that it may resolve to. A range of more than one address never unblocks a
    /// metadata service: the operator has to list its exact address.
    pub allow: Vec<(Pattern, Network)>,
    /// The node's own public addresses. They are blocked like private ones.
    pub own: Vec<IpAddr>,
}

/// Returns the IPv4 address that a NAT64 translator would dial (RFC 6052, the well-known prefix).
fn nat64_target(address: IpAddr) -> Option<IpAddr> {
    let IpAddr::V6(address) = address else { return None };
    let [0x64, 0xff9b, 0, 0, 0, 0, _, _] = address.segments() else { return None };
    let [.., a, b, c, d] = address.octets();
    Some(Ipv4Addr::new(a, b, c, d).into())
}

impl Policy {
    /// Lets plugins reach services on this machine, at 127.0.0.1.
    #[must_use]
    pub fn this_machine() -> Self {
        let address = IpAddr::from(Ipv4Addr::LOCALHOST);
        Self { allow: vec![(Pattern::Exact(Host::Address(address)), Network(address.into()))], own: Vec::new() }
    }

    /// Returns why a request to this host must not dial a canonical address, or `None` when it may.
    fn refusal_reason(&self, host: &Host, address: IpAddr) -> Option<Blocked> {
        let why = blocked_reason(address).or(self.own.contains(&address).then_some(Blocked::Own))?;
        let allowed = self.allow.iter().any(|(pattern, range)| {
            pattern.matches(host) && range.0.contains(&address) && (why != Blocked::Metadata || range.is_one_address())
        });
        if !allowed {
            return Some(why);
        }
        // An exception for a NAT64 range does not unblock the IPv4 addresses that the range translates to.
        nat64_target(address).and_then(|ipv4_address| self.refusal_reason(host, ipv4_address))
    }
}

/// Returns the addresses that may be dialled for the target: at most 16, in the resolver's order. If the target's host
/// is an IP address, `resolved` is ignored.
pub fn filter(target: &Target, resolved: &[IpAddr], policy: &Policy) -> Result<Vec<SocketAddr>, Denied> {
    let addresses = match &target.host {
        Host::Address(address) => std::slice::from_ref(address),
        Host::Name(_) => resolved,
    };
    let mut allowed = Vec::new();
    let mut first_blocked = None;
    for address in addresses.iter().map(IpAddr::to_canonical) {
        match policy.refusal_reason(&target.host, address) {
            Some(why) => first_blocked = first_blocked.or(Some((address, why))),
            None => allowed.push(SocketAddr::new(address, target.port)),
        }
    }
    allowed.truncate(MAX_ADDRESSES);
    match first_blocked {
        _ if !allowed.is_empty() => Ok(allowed),
        Some((address, why)) => Err(Denied::AddressBlocked { target: target.to_string(), address, why }),
        None => Err(Denied::NoAddress(target.to_string())),
    }
}
