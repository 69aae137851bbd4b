//! A network of a test's own: only a loopback device, with its own `/etc/resolv.conf`, `/etc/hosts`
//! and DNS servers. Nothing outside it changes, and no packet leaves it.

pub use crate::process::run;
use std::io::{Read as _, Write as _};
use std::net::{Ipv4Addr, TcpListener, UdpSocket};
use std::process::Command;
use std::{fs, io, thread};
use tempfile::TempDir;

/// The longest response over UDP.
const DATAGRAM_BYTES: usize = 512;

/// What a DNS server knows about a name.
#[derive(Debug, Clone)]
pub enum Record {
    /// An SRV record with this host and port.
    Srv(&'static str, u16),
    /// An address.
    A(Ipv4Addr),
    /// A name of the address that this name in `in-addr.arpa` stands for.
    Ptr(&'static str),
    /// Every query for the name ends with this response code.
    Error(u8),
}

/// The network namespace in which the calling test runs, with the files that configure its resolver.
pub struct PrivateNetwork {
    dir: TempDir,
}

impl PrivateNetwork {
    /// Moves the calling thread, with the threads and processes that it starts from here on, to new
    /// network and mount namespaces. Its DNS server is 127.0.0.1, and `localhost` is the only host.
    ///
    /// If there is no permission or a program is missing, reports a skip and returns `None`.
    pub fn enter() -> Option<PrivateNetwork> {
        let tried = Command::new("unshare")
            .args(["--net", "--mount", "ip", "link", "set", "lo", "up"])
            .output();
        if !tried.is_ok_and(|tried| tried.status.success()) {
            crate::skip::skip("network namespaces need root, and the programs ip and nft");
            return None;
        }
        unsafe extern "C" {
            safe fn unshare(flags: i32) -> i32;
        }
        const CLONE_NEWNS: i32 = 0x2_0000;
        const CLONE_NEWNET: i32 = 0x4000_0000;
        let result = unshare(CLONE_NEWNS | CLONE_NEWNET);
        assert_eq!(result, 0, "{}", io::Error::last_os_error());
        let dir = tempfile::tempdir().expect("a directory");
        let network = PrivateNetwork { dir };
        network.write("resolv.conf", "nameserver 127.0.0.1\n");
        network.write("hosts", "127.0.0.1 localhost\n::1 localhost\n");
        let dir = network.dir.path().display();
        run(&format!(
            "mount --make-rprivate /
             mount --bind '{dir}/resolv.conf' /etc/resolv.conf
             mount --bind '{dir}/hosts' /etc/hosts
             ip link set lo up"
        ));
        Some(network)
    }

    /// Replaces the content of `resolv.conf` or `hosts`.
    pub fn write(&self, file: &str, text: &str) {
        fs::write(self.dir.path().join(file), text).expect("the directory is writable");
    }

    /// Starts a DNS server at a loopback address. The names have no final dot.
    pub fn serve_dns(&self, address: &str, records: &[(&'static str, Record)]) {
        let socket = UdpSocket::bind((address, 53)).expect("the port is free");
        let known = records.to_vec();
        thread::spawn(move || {
            let mut query = [0; 4096];
            while let Ok((length, client)) = socket.recv_from(&mut query) {
                let response = respond(&query[..length], &known, DATAGRAM_BYTES);
                let _ = socket.send_to(&response, client);
            }
        });
        let listener = TcpListener::bind((address, 53)).expect("the port is free");
        let known = records.to_vec();
        thread::spawn(move || {
            for mut stream in listener.incoming().map_while(Result::ok) {
                let known = known.clone();
                thread::spawn(move || -> io::Result<()> {
                    loop {
                        let mut length = [0; 2];
                        stream.read_exact(&mut length)?;
                        let mut query = vec![0; u16::from_be_bytes(length).into()];
                        stream.read_exact(&mut query)?;
                        stream.write_all(&with_length(&respond(&query, &known, usize::MAX)))?;
                    }
                });
            }
        });
    }
}

fn encode_name(name: &str) -> Vec<u8> {
    let labels = name.split('.').filter(|label| !label.is_empty());
    let encode = |label: &str| [&[label.len() as u8], label.as_bytes()].concat();
    labels.chain([""]).flat_map(encode).collect()
}

fn with_length(bytes: &[u8]) -> Vec<u8> {
    [&(bytes.len() as u16).to_be_bytes(), bytes].concat()
}

/// Returns the response to a query (RFC 1035); it is truncated if it is longer than `bytes_max`.
fn respond(query: &[u8], records: &[(&str, Record)], bytes_max: usize) -> Vec<u8> {
    let (mut labels, mut at) = (Vec::new(), 12);
    while query[at] != 0 {
        let end = at + 1 + usize::from(query[at]);
        labels.push(String::from_utf8_lossy(&query[at + 1..end]).to_lowercase());
        at = end;
    }
    let (name, kind) = (labels.join("."), query[at + 2]);
    let (mut code, mut answers) = (3, Vec::new());
    for (_, record) in records.iter().filter(|(known, _)| *known == name) {
        code = 0;
        let data = match (record, kind) {
            (Record::A(address), 1) => address.octets().to_vec(),
            (Record::Srv(host, port), 33) => {
                [&[0; 4][..], &port.to_be_bytes(), &encode_name(host)].concat()
            }
            (Record::Ptr(host), 12) => encode_name(host),
            (Record::Error(error), _) => {
                code = *error;
                break;
            }
            _ => continue,
        };
        // A pointer to the name in the question, the type, the class and the time to live.
        let head = [0xc0, 12, 0, kind, 0, 1, 0, 0, 0, 60];
        answers.push([&head, &with_length(&data)[..]].concat());
    }
    let question = &query[12..at + 5];
    let is_truncated = 12 + question.len() + answers.concat().len() > bytes_max;
    if is_truncated {
        answers.clear();
    }
    let flags = [0x85 | (u8::from(is_truncated) << 1), 0x80 | code];
    let counts = [0, 1, 0, answers.len() as u8, 0, 0, 0, 0];
    [&query[..2], &flags, &counts, question, &answers.concat()].concat()
}
