//! The hosts that `NO_PROXY` names. The rules are those of Go, which Docker and Podman follow.

use std::net::IpAddr;

use ipnet::IpNet;
use url::{Host, Url};

pub(super) fn names(list: &str, url: &Url) -> bool {
    list.to_ascii_lowercase().split([',', ' ']).any(|entry| entry == "*" || matches(entry, url))
}

fn matches(entry: &str, url: &Url) -> bool {
    let address: Option<IpAddr> = match url.host() {
        Some(Host::Ipv4(address)) => Some(address.into()),
        Some(Host::Ipv6(address)) => Some(address.into()),
        Some(Host::Domain(_)) | None => None,
    };
    if let Some(network) = entry.parse::<IpNet>().ok().or_else(|| entry.parse::<IpAddr>().ok().map(IpNet::from)) {
        return address.is_some_and(|address| network.contains(&address));
    }

    let name = match entry.rsplit_once(':') {
        Some((name, port)) if port.parse().ok() == url.port_or_known_default() => name,
        _ => entry,
    };
    let name = name.trim_start_matches('*');
    let host = url.host_str().unwrap_or_default();
    let is_subdomain = address.is_none() && host.ends_with(&format!(".{}", name.trim_start_matches('.')));
    !name.is_empty() && (host == name || is_subdomain)
}

#[cfg(test)]
mod tests {
    fn names(list: &str, host: &str) -> bool {
        super::names(list, &format!("https://{host}/v2/").parse().unwrap())
    }

    #[test]
    fn a_domain_includes_its_subdomains() {
        for list in ["*", "a, Shop.invalid", ".shop.invalid", "*.shop.invalid", "images.shop.invalid:443"] {
            assert!(names(list, "images.shop.invalid"), "{list}");
        }
        for list in ["", "hop.invalid", "shop.invalid:5000", ".images.shop.invalid"] {
            assert!(!names(list, "images.shop.invalid"), "{list}");
        }
    }

    #[test]
    fn a_network_includes_its_addresses() {
        assert!(names("192.0.2.0/25", "192.0.2.7:5000"));
        assert!(names("192.0.2.7:5000", "192.0.2.7:5000"));
        assert!(names("2001:db8::/32", "[2001:db8::1]"));
        assert!(!names("192.0.2.0/25,2.200", "192.0.2.200"));
    }
}
