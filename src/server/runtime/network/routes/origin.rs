//! Finds out whether a page in a browser has sent a request, and from which site. Pages cannot set
//! the headers that this depends on; programs can, but they could as well leave them out.

use http::HeaderMap;
use http::header::{HOST, ORIGIN};

/// The sender of a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Origin<'h> {
    /// The request has no `Origin` header, as those of programs.
    Absent,
    /// A page that this server has served.
    Own,
    /// A page of another site, with its origin if the request names exactly one as text.
    Foreign(Option<&'h str>),
}

impl Origin<'_> {
    /// Reads the headers of a request; `is_encrypted` says whether it arrived over TLS.
    pub fn of(headers: &HeaderMap, is_encrypted: bool) -> Origin<'_> {
        let mut values = headers.get_all(ORIGIN).iter();
        let origin = match (values.next().map(|value| value.to_str()), values.next()) {
            (None, _) => return Origin::Absent,
            (Some(Ok(origin)), None) => origin,
            _ => return Origin::Foreign(None),
        };
        let (authority, default_port, is_https) = match origin.split_once("://") {
            Some(("http", authority)) => (authority, ":80", false),
            Some(("https", authority)) => (authority, ":443", true),
            _ => return Origin::Foreign(Some(origin)),
        };
        let is_own = match headers.get("sec-fetch-site") {
            // The browser compares with the address that it has used, which a proxy may hide from
            // the server. It sends this header only to HTTPS and loopback addresses.
            Some(site) => site == "same-origin",
            None => {
                let host = headers.get(HOST).and_then(|host| host.to_str().ok());
                let is_host = |host: &str| {
                    let [host, authority] = [host, authority]
                        .map(|text| text.strip_suffix(default_port).unwrap_or(text));
                    !host.is_empty() && host.eq_ignore_ascii_case(authority)
                };
                // Anyone on the network can forge a page that was loaded without TLS. The reverse
                // case is a proxy that ends TLS.
                (is_https || !is_encrypted) && host.is_some_and(is_host)
            }
        };
        if is_own {
            Origin::Own
        } else {
            Origin::Foreign(Some(origin))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Origin;
    use http::{HeaderMap, HeaderValue};

    #[test]
    fn the_own_origin_is_recognized() {
        // The origin, the host, `Sec-Fetch-Site`, and whether it is the own one without and with TLS.
        for (origin, host, site, expected) in [
            ("http://a:1", "a:1", "", [true, false]),
            ("https://a:1", "A:1", "", [true, true]),
            ("https://[::1]:1", "[::1]:1", "", [true, true]),
            ("http://a", "a:80", "", [true, false]),
            ("https://a", "a:443", "", [true, true]),
            ("https://a:443", "a", "", [true, true]),
            ("http://a", "a:443", "", [false, false]),
            ("https://a", "a:80", "", [false, false]),
            ("https://a", "a:1", "", [false, false]),
            ("https://a:2", "a:1", "", [false, false]),
            ("https://a.b", "a", "", [false, false]),
            ("https://", "", "", [false, false]),
            ("ftp://a", "a", "", [false, false]),
            ("https://proxy", "a:1", "same-origin", [true, true]),
            ("https://b.a", "a", "same-site", [false, false]),
            ("http://a", "a", "cross-site", [false, false]),
            ("null", "null", "same-origin", [false, false]),
        ] {
            let mut headers = HeaderMap::new();
            headers.insert("origin", HeaderValue::from_static(origin));
            headers.insert("host", HeaderValue::from_static(host));
            if !site.is_empty() {
                headers.insert("sec-fetch-site", HeaderValue::from_static(site));
            }
            let is_own = [false, true].map(|tls| Origin::of(&headers, tls) == Origin::Own);
            assert_eq!(is_own, expected, "{origin} at {host}");
        }
    }
}
