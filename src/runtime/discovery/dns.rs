//! Finds members through SRV records of the DNS.

use crate::runtime::config::{Address, Config, DnsService};
use crate::runtime::network::listen;
use simple_dns::rdata::RData;
use simple_dns::{CLASS, Name, Packet, PacketFlag, Question, RCODE, SimpleDnsError, TYPE};
use std::fmt::Write as _;
use std::io::{self, Read, Write as _};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpStream, UdpSocket};
use std::time::Duration;

/// How long a DNS server may take to answer, and how often each is asked.
const TIMEOUT: Duration = Duration::from_secs(2);
const ATTEMPTS: usize = 3;

/// The longest answer over UDP without extensions of the protocol.
const DATAGRAM_BYTES: usize = 512;

/// Returns the members in the form of `--initial-cluster`. `query_id` is a random number.
pub fn find_members(
    config: &Config,
    service: &DnsService,
    query_id: u16,
) -> Result<String, String> {
    let settings = std::fs::read_to_string("/etc/resolv.conf").unwrap_or_default();
    find_with(config, service, query_id, &name_servers(&settings))
}

/// Returns the DNS servers that `settings` lists, in the format of `/etc/resolv.conf`.
fn name_servers(settings: &str) -> Vec<SocketAddr> {
    let values = settings
        .lines()
        .filter_map(|line| line.trim().strip_prefix("nameserver"));
    let servers = values.filter_map(|value| value.trim().parse::<IpAddr>().ok());
    servers.map(|server| (server, 53).into()).collect()
}

fn find_with(
    config: &Config,
    service: &DnsService,
    query_id: u16,
    servers: &[SocketAddr],
) -> Result<String, String> {
    let suffix = match service.name.as_str() {
        "" => String::new(),
        name => format!("-{name}"),
    };
    let domain = service.domain.trim_end_matches('.');
    let (mut targets, mut names) = (Vec::new(), Vec::new());
    let mut kinds = [("http", ""), ("https", "-ssl")];
    // If an address has records of both kinds, the scheme that this member uses counts.
    if config.advertise_peer.iter().any(|url| url.secure) {
        kinds.reverse();
    }
    for (scheme, kind) in kinds {
        let name = format!("_etcd-server{kind}{suffix}._tcp.{domain}");
        // With only a part of the records, this member would found another cluster than the others.
        for (host, port) in look_up(&name, query_id, servers)? {
            if !targets
                .iter()
                .any(|(_, other, its_port)| (other, *its_port) == (&host, port))
            {
                targets.push((scheme, host, port));
            }
        }
        names.push(name);
    }
    let name = names.join(" or ");
    if targets.is_empty() {
        return Err(format!("the SRV records of {name} cannot be found"));
    }
    // A host has no address if its name is unknown.
    let addresses = |host: &str, port: u16| listen::addresses(host, port).unwrap_or_default();
    let own_url = |host: &str, port: u16| {
        let found = addresses(host, port);
        config.advertise_peer.iter().find(|url| match &url.address {
            Address::Tcp { host, port } => {
                addresses(host, *port).iter().any(|at| found.contains(at))
            }
            Address::Unix(_) => false,
        })
    };
    let (mut members, mut is_listed) = (String::new(), false);
    for (scheme, host, port) in &targets {
        let address = format!("{host}:{port}");
        let own = own_url(host, *port).filter(|_| !is_listed);
        if let Some(url) = own.filter(|url| url.secure != (*scheme == "https")) {
            return Err(format!(
                "the SRV records list this member as {scheme}://{address}, but it advertises {url}; \
                 records with -ssl in their name stand for https://"
            ));
        }
        let is_own = own.is_some();
        is_listed |= is_own;
        // The names of the others are unknown until they run, so their addresses are used instead.
        let member = if is_own { &config.name } else { &address };
        let comma = if members.is_empty() { "" } else { "," };
        // Writing to a string cannot fail.
        let _ = write!(members, "{comma}{member}={scheme}://{address}");
    }
    match is_listed {
        true => Ok(members),
        false => Err(format!(
            "no SRV record of {name} leads to an address of --initial-advertise-peer-urls; there \
             are {members}"
        )),
    }
}

/// Returns the hosts and ports of the SRV records of a name; none if a server says that there are
/// none, and no other has any.
fn look_up(
    name: &str,
    query_id: u16,
    servers: &[SocketAddr],
) -> Result<Vec<(String, u16)>, String> {
    let query = query(name, query_id).map_err(|error| format!("{name}: {error}"))?;
    let mut last = "/etc/resolv.conf names no DNS server".to_owned();
    let mut has_none = false;
    for server in std::iter::repeat_n(servers, ATTEMPTS).flatten() {
        let answer = ask(*server, &query).map_err(|error| error.to_string());
        match answer.and_then(|answer| read_targets(&answer, query_id)) {
            Ok(targets) if !targets.is_empty() => return Ok(targets),
            Ok(_) => has_none = true,
            Err(error) => last = format!("{server}: {error}"),
        }
    }
    match has_none {
        true => Ok(Vec::new()),
        false => Err(format!("the SRV records of {name} cannot be found: {last}")),
    }
}

fn query(name: &str, query_id: u16) -> Result<Vec<u8>, SimpleDnsError> {
    let mut packet = Packet::new_query(query_id);
    packet.set_flags(PacketFlag::RECURSION_DESIRED);
    let name = Name::new(name)?;
    let question = Question::new(name, TYPE::SRV.into(), CLASS::IN.into(), false);
    packet.questions.push(question);
    packet.build_bytes_vec()
}

/// Asks a server over UDP, and again over TCP if the answer is too long for UDP.
fn ask(server: SocketAddr, query: &[u8]) -> io::Result<Vec<u8>> {
    let any = match server.ip() {
        IpAddr::V4(_) => IpAddr::from(Ipv4Addr::UNSPECIFIED),
        IpAddr::V6(_) => IpAddr::from(Ipv6Addr::UNSPECIFIED),
    };
    let socket = UdpSocket::bind((any, 0))?;
    socket.connect(server)?;
    socket.set_read_timeout(Some(TIMEOUT))?;
    socket.send(query)?;
    let mut answer = vec![0; DATAGRAM_BYTES];
    let length = socket.recv(&mut answer)?;
    answer.truncate(length);
    let parsed = Packet::parse(&answer);
    // A truncated answer may end in the middle of a record; then it cannot be parsed.
    if parsed.is_ok_and(|answer| !answer.has_flags(PacketFlag::TRUNCATION)) {
        return Ok(answer);
    }
    let mut stream = TcpStream::connect_timeout(&server, TIMEOUT)?;
    stream.set_read_timeout(Some(TIMEOUT))?;
    stream.write_all(&[&(query.len() as u16).to_be_bytes(), query].concat())?;
    let mut length = [0; 2];
    stream.read_exact(&mut length)?;
    let mut answer = vec![0; usize::from(u16::from_be_bytes(length))];
    stream.read_exact(&mut answer)?;
    Ok(answer)
}

fn read_targets(answer: &[u8], query_id: u16) -> Result<Vec<(String, u16)>, String> {
    let answer = Packet::parse(answer).map_err(|error| error.to_string())?;
    if answer.id() != query_id {
        return Err("the answer belongs to another query".to_owned());
    }
    // A server without an upstream refuses the names that it does not know.
    if !matches!(
        answer.rcode(),
        RCODE::NoError | RCODE::NameError | RCODE::Refused
    ) {
        return Err(format!("{:?}", answer.rcode()));
    }
    let targets = answer
        .answers
        .iter()
        .filter_map(|record| match &record.rdata {
            // The ids of the members are computed from their URLs, so all members must spell the
            // host names alike.
            RData::SRV(srv) => Some((srv.target.to_string().to_ascii_lowercase(), srv.port)),
            _ => None,
        });
    Ok(targets.collect())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::runtime::config::Url;
    use simple_dns::ResourceRecord;
    use simple_dns::rdata::SRV;
    use std::net::TcpListener;
    use std::thread;

    const NAME: &str = "_etcd-server-blue._tcp.example.com";

    /// Answers queries for `name` with these ports of this machine, over TCP if `is_long`; returns
    /// the address.
    fn serve(name: &'static str, ports: &'static [u16], is_long: bool) -> SocketAddr {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        let socket = UdpSocket::bind(address).unwrap();
        thread::spawn(move || {
            loop {
                let mut query = [0; DATAGRAM_BYTES];
                let (length, client) = socket.recv_from(&mut query).unwrap();
                let query = Packet::parse(&query[..length]).unwrap();
                let is_known = query.questions[0].qname.to_string() == name;
                let ports = if is_known { ports } else { &[] };
                let mut answer = query.clone().into_reply();
                if is_long {
                    answer.set_flags(PacketFlag::TRUNCATION);
                    let short = answer.build_bytes_vec().unwrap();
                    socket.send_to(&short, client).unwrap();
                    answer.remove_flags(PacketFlag::TRUNCATION);
                }
                let records = ports.iter().map(|port| {
                    let target = Name::new_unchecked("LocalHost");
                    let (priority, weight, port) = (0, 0, *port);
                    let srv = SRV {
                        priority,
                        weight,
                        port,
                        target,
                    };
                    ResourceRecord::new(Name::new_unchecked(name), CLASS::IN, 60, RData::SRV(srv))
                });
                answer.answers.extend(records);
                let answer = answer.build_bytes_vec().unwrap();
                if is_long {
                    let (mut stream, _) = listener.accept().unwrap();
                    let mut asked = [0; 2];
                    stream.read_exact(&mut asked).unwrap();
                    let mut asked = vec![0; usize::from(u16::from_be_bytes(asked))];
                    stream.read_exact(&mut asked).unwrap();
                    let length = (answer.len() as u16).to_be_bytes();
                    stream.write_all(&[&length, &answer[..]].concat()).unwrap();
                } else {
                    socket.send_to(&answer, client).unwrap();
                }
            }
        });
        address
    }

    fn find(own_port: u16, secure: bool, server: SocketAddr) -> Result<String, String> {
        let url = Url {
            secure,
            address: Address::Tcp {
                host: "127.0.0.1".to_owned(),
                port: own_port,
            },
        };
        let config = Config {
            name: "own".to_owned(),
            advertise_peer: vec![url],
            ..Config::default()
        };
        let service = DnsService {
            domain: "example.com.".to_owned(),
            name: "blue".to_owned(),
        };
        find_with(&config, &service, 7, &[server])
    }

    #[test]
    fn members_are_found_over_udp_and_tcp() {
        for is_long in [false, true] {
            let found = find(3, false, serve(NAME, &[2, 3, 4], is_long));
            let expected = "localhost:2=http://localhost:2,own=http://localhost:3,\
                            localhost:4=http://localhost:4";
            assert_eq!(found, Ok(expected.to_owned()));
        }
    }

    #[test]
    fn records_with_ssl_stand_for_https() {
        let server = serve("_etcd-server-ssl-blue._tcp.example.com", &[2, 3], false);
        let expected = "localhost:2=https://localhost:2,own=https://localhost:3";
        assert_eq!(find(3, true, server), Ok(expected.to_owned()));
        let refused = find(3, false, server).unwrap_err();
        assert!(refused.contains("stand for https://"), "{refused}");
    }

    #[test]
    fn a_member_that_is_not_listed_does_not_start_alone() {
        let refused = find(9, false, serve(NAME, &[2, 3], false)).unwrap_err();
        assert!(
            refused.contains("--initial-advertise-peer-urls"),
            "{refused}"
        );
    }

    #[test]
    fn the_servers_are_those_of_the_system() {
        let text = "# nameserver 1.1.1.1\nnameserver 10.0.0.1\n nameserver  fd00::1 \nsearch a.b\n";
        let expected: [SocketAddr; 2] =
            ["10.0.0.1:53", "[fd00::1]:53"].map(|server| server.parse().unwrap());
        assert_eq!(name_servers(text), expected);
    }
}
