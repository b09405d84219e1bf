//! The value of `--host`, from which a node's URLs and listen addresses follow.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use eigenshift_config::listener_url;

#[derive(Debug, thiserror::Error)]
#[error("write this machine's name or IP address, without scheme and port, like node.example.org")]
pub(super) struct InvalidHost;

/// How other members name this machine.
#[derive(Clone, Debug)]
pub(super) struct Host {
    /// As a URL has it: an IPv6 address is in brackets.
    pub name: String,
    /// The address on which the node listens.
    pub listen: IpAddr,
}

impl Host {
    pub fn parse(text: &str) -> Result<Self, InvalidHost> {
        let bare = text.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')).unwrap_or(text);
        if let Ok(address) = bare.parse::<IpAddr>() {
            let (name, any) = match address {
                _ if address.is_unspecified() => return Err(InvalidHost),
                IpAddr::V4(_) => (address.to_string(), IpAddr::V4(Ipv4Addr::UNSPECIFIED)),
                IpAddr::V6(_) => (format!("[{address}]"), IpAddr::V6(Ipv6Addr::UNSPECIFIED)),
            };
            // Behind NAT, a public address is not one of this machine's.
            return Ok(Self { name, listen: if address.is_loopback() { address } else { any } });
        }
        let name = text.to_ascii_lowercase();
        let is_name =
            !name.is_empty() && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-._".contains(&byte));
        if !is_name || listener_url(&format!("http://{name}:1"), &["http"]).is_err() {
            return Err(InvalidHost);
        }
        let listen = if name == "localhost" { Ipv4Addr::LOCALHOST } else { Ipv4Addr::UNSPECIFIED };
        Ok(Self { name, listen: listen.into() })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_loopback_host_listens_on_loopback() {
        for (text, name, listen) in [
            ("Node.example.org", "node.example.org", "0.0.0.0"),
            ("203.0.113.7", "203.0.113.7", "0.0.0.0"),
            ("2001:db8::7", "[2001:db8::7]", "::"),
            ("localhost", "localhost", "127.0.0.1"),
            ("127.0.0.2", "127.0.0.2", "127.0.0.2"),
            ("[::1]", "[::1]", "::1"),
        ] {
            let host = Host::parse(text).unwrap();
            assert_eq!([host.name, host.listen.to_string()], [name, listen]);
        }
        for text in ["", "0.0.0.0", "::", "node:7100", "https://node", "a/b", "a b"] {
            assert!(Host::parse(text).is_err(), "{text}");
        }
    }
}
