//! The parts of a member's URL. Nothing is normalized, because member ids are hashes of URLs as they are written.

use alloc::string::String;
use core::{
    fmt,
    net::{IpAddr, Ipv6Addr},
};

/// `scheme://host:port`, where the port is optional.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MemberUrl<'a> {
    /// Empty if the URL has none.
    pub scheme: &'a str,
    /// An IPv6 address keeps its brackets.
    pub host: &'a str,
    /// The port as it is written.
    pub port: Option<&'a str>,
}

impl<'a> MemberUrl<'a> {
    /// Splits any text: the gate must work with invalid settings too. See [`Self::is_valid`].
    pub fn new(text: &'a str) -> Self {
        let (scheme, rest) = text.split_once("://").unwrap_or(("", text));
        let rest = rest.trim_end_matches('/');
        match rest.rsplit_once(':').filter(|_| !rest.ends_with(']')) {
            Some((host, port)) => Self { scheme, host, port: Some(port) },
            None => Self { scheme, host: rest, port: None },
        }
    }

    /// Whether the scheme is `http` or `https`.
    pub fn is_http(self) -> bool {
        matches!(self.scheme, "http" | "https")
    }

    /// Whether the scheme is `https`.
    pub fn is_secure(self) -> bool {
        self.scheme == "https"
    }

    /// Whether it is `http(s)://host`, an optional port and nothing else
    /// ([SRC] etcd client/pkg/types/urls.go NewURLs).
    pub fn is_valid(self) -> bool {
        let is_host = match self.host.strip_prefix('[').and_then(|host| host.strip_suffix(']')) {
            Some(inner) => inner.split('%').next().is_some_and(|ip| ip.parse::<Ipv6Addr>().is_ok()),
            None => {
                !self.host.is_empty()
                    && self.host.chars().all(|c| c.is_alphanumeric() || "-._".contains(c))
            }
        };
        self.is_http() && is_host && self.with_port().port_number().is_some_and(|port| port > 0)
    }

    /// The host without brackets, as a certificate names it.
    pub fn name(self) -> &'a str {
        self.host.trim_matches(['[', ']'])
    }

    /// The host, if it is an address without a zone.
    pub fn ip(self) -> Option<IpAddr> {
        self.name().parse().ok()
    }

    /// Why the other members would refuse a peer certificate with these names at this URL.
    pub fn why_uncovered(self, names: &[String]) -> Option<String> {
        (!names.iter().any(|name| self.is_covered_by(name))).then(|| {
            alloc::format!(
                "its peer certificate is for [{}], not for {}: issue one for that address (ETCD_PEER_CERT_FILE)",
                names.join(", "),
                self.name()
            )
        })
    }

    /// `*` stands for the first label only (RFC 6125).
    fn is_covered_by(self, name: &str) -> bool {
        if let Some(ip) = self.ip() {
            return name.parse() == Ok(ip);
        }
        let host = self.name().trim_end_matches('.');
        let below = name.strip_prefix("*.").zip(host.split_once('.'));
        name.eq_ignore_ascii_case(host)
            || below.is_some_and(|(domain, (_, rest))| domain.eq_ignore_ascii_case(rest))
    }

    /// Whether the host is a name of the loopback interface.
    pub fn is_localhost(self) -> bool {
        let name = self.host.trim_end_matches('.').trim_end_matches(".localdomain");
        name.rsplit('.').next().is_some_and(|last| last.eq_ignore_ascii_case("localhost"))
    }

    /// The port, if it is written and valid.
    pub fn port_number(self) -> Option<u16> {
        self.port.filter(|port| port.bytes().all(|digit| digit.is_ascii_digit()))?.parse().ok()
    }

    /// The URL with the default port of its scheme, if it has none. etcd's flags require a port.
    #[must_use]
    pub fn with_port(self) -> Self {
        let default = if self.is_secure() { "443" } else { "80" };
        Self { port: self.port.or(Some(default)), ..self }
    }
}

impl fmt::Display for MemberUrl<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if !self.scheme.is_empty() {
            write!(f, "{}://", self.scheme)?;
        }
        f.write_str(self.host)?;
        self.port.map_or(Ok(()), |port| write!(f, ":{port}"))
    }
}
