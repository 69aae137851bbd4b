//! `recover --keep` at a server that restarts before its response has left.

use super::site::Site;
use quoin_testkit::wait_for;
use std::io;
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::thread;

/// Returns an address that leads to `server`, but drops the responses to `recover --keep`.
fn without_confirmations(server: SocketAddr) -> SocketAddr {
    const REQUEST: &[u8] = b"POST /quoin/keep";
    let forward = move |mut client: TcpStream| -> io::Result<()> {
        let mut server = TcpStream::connect(server)?;
        let mut start = [0; REQUEST.len()];
        client.peek(&mut start)?;
        let (mut from, mut to) = (client.try_clone()?, server.try_clone()?);
        thread::spawn(move || io::copy(&mut from, &mut to));
        if start == REQUEST {
            let _ = server.peek(&mut [0]);
        } else {
            let _ = io::copy(&mut server, &mut client);
        }
        client.shutdown(Shutdown::Both)
    };
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    thread::spawn(move || {
        for client in listener.incoming().flatten() {
            thread::spawn(move || forward(client));
        }
    });
    address
}

#[test]
fn a_choice_that_has_taken_effect_succeeds_without_its_response() {
    const SPARE: usize = 10;
    let mut site = Site::bootstrapped(3, 3);
    site.stop(0);
    site.move_volume(0, SPARE);
    (1..3).for_each(|at| site.lose(at));
    site.start_ready(0..3);
    site.cluster.put(1, "key", "newer");
    site.remount(0, SPARE);
    site.wait_until_says(0, "has unrelated data");
    // The id of the cluster stands in until its members report that of the history.
    let stand_in = format!("{:016x}", site.ids(1).0.parse::<u64>().unwrap());
    let kept = wait_for("recover prints the history of m1", || {
        let said = String::from_utf8(site.attempt("recover").stdout).unwrap();
        let mut choices = said.split("To keep history ").skip(1);
        let choice = choices.find(|choice| choice.contains("m1"))?;
        choice
            .split(' ')
            .next()
            .filter(|id| *id != stand_in)
            .map(str::to_owned)
    });
    let endpoint = without_confirmations(site.cluster.addresses[0].clients);
    let keep = format!("recover --keep {kept}");
    let output = site.attempt(&format!("{keep} --endpoints {endpoint}"));
    assert!(output.status.success(), "{output:?}");
    site.wait_ready(0);
    site.cluster.assert_value(0, "key", "newer");
    assert!(
        !site.attempt(&keep).status.success(),
        "no history is left to end"
    );
}
