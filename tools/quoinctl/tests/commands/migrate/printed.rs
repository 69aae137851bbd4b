//! The commands that `migrate` prints for the members.

use super::{READY, Site};
use quoin_testkit::free_address;

/// Returns the commands in the output of a move.
fn commands(output: &str) -> &str {
    let (_, rest) = output.split_once("start the cluster:\n").expect("commands");
    let end = rest.find("\n1/5").or(rest.find("\nnothing was changed"));
    &rest[..end.expect("their end")]
}

/// Does what a move has printed, and waits until three members vote. The member `b` gets its
/// variables from the file `variables`, if there is one.
pub fn start_cluster(site: &mut Site) {
    let place = &mut site.place;
    let script = commands(&place.run("cat out")).replace("\\\n", "");
    let mut before = String::new();
    for line in script.lines() {
        if line.starts_with("quoin ") {
            if line.starts_with("quoin --name b ") {
                before.insert_str(0, "test ! -e variables || . ./variables\n");
            }
            let file = place
                .dir
                .path()
                .join(format!("start{}", place.processes.len()));
            std::fs::write(&file, format!("{before}exec {line}\n")).expect("a script");
            place.serve(&format!("sh {}", file.display()));
            before.clear();
        } else if line.starts_with("quoinctl ") {
            place.wait_for(&format!("{line} <<<secret"), "");
        } else if line.starts_with("unset ") {
            before = format!("{line}\n");
        } else if let Some(copy) = line.strip_prefix("# Copy ") {
            let (file, _) = copy.split_once(' ').expect("a file");
            place.run(&format!("grep -v ^wal-dir {file} >{file}.quoin"));
        } else if let Some(setting) = line.strip_prefix("#   ") {
            place.run(&format!("echo '{setting}' >>c.yaml.quoin"));
        }
    }
    let voters = "quoinctl member list | grep -c ', started, .*false$'";
    place.wait_for(voters, "3");
}

#[test]
fn the_commands_replace_each_old_etcd_however_it_was_configured() {
    let Some(mut site) = Site::with_old_etcd() else {
        return;
    };
    let clients = [site.address, free_address(), free_address()].map(|at| format!("http://{at}"));
    let [a, b, c] = [(); 3].map(|()| format!("http://{}", free_address()));
    let settings = |name: &str, clients: &str, peers: &str| {
        [
            ("name", name.to_owned()),
            ("data-dir", format!("{name}.data")),
            ("wal-dir", format!("{name}.wal")),
            ("listen-client-urls", clients.to_owned()),
            ("advertise-client-urls", clients.to_owned()),
            ("listen-peer-urls", peers.to_owned()),
            ("initial-advertise-peer-urls", peers.to_owned()),
            ("initial-cluster", format!("a={a},b={b},c={c}")),
            ("initial-cluster-token", "it's".to_owned()),
        ]
    };
    let flags = settings("a", &clients[0], &a).map(|(name, value)| format!("--{name}=\"{value}\""));
    let variables = settings("b", &clients[1], &b).map(|(name, value)| {
        let name = name.to_uppercase().replace('-', "_");
        format!("export ETCD_{name}=\"{value}\"\n")
    });
    let keys = settings("c", &clients[2], &c).map(|(name, value)| format!("{name}: {value}\n"));
    for (name, lines) in [("variables", variables), ("c.yaml", keys)] {
        std::fs::write(site.place.dir.path().join(name), lines.concat()).expect("a file");
    }
    let kubeadm = "--experimental-initial-corrupt-check=true -snapshot-count 10000 \
                   --experimental-watch-progress-notify-interval=5s";
    let etcd = site.etcd.display();
    site.place
        .start(&format!("{etcd} {} {kubeadm}", flags.join(" ")));
    site.place
        .start(&format!("sh -c '. ./variables; exec {etcd}'"));
    site.place.start(&format!("{etcd} --config-file c.yaml"));
    site.place.wait_for_logs(READY, 1);
    site.place.wait_for("$etcdctl put moved yes", "OK");

    let migrate = "quoinctl migrate --data-dir 'new one'";
    let checked = site.place.run(&format!("{migrate} --dry-run"));
    let moving = site.start_move(migrate);
    site.wait_for_move("stop etcd now", 1);
    assert_eq!(commands(&site.place.run("cat out")), commands(&checked));
    (0..3).for_each(|at| site.place.kill(at));
    assert_eq!(site.place.wait_for_end(moving), Some(0));
    start_cluster(&mut site);
    site.place
        .wait_for_log(moving + 1, "--watch-progress-notify-interval=5s", 1);
    for url in clients {
        let read = format!("quoinctl get moved --consistency s --endpoints {url}");
        assert_eq!(site.place.run(&read), "moved\nyes\n");
    }
}

#[test]
fn the_operator_of_kubeadm_is_told_which_directory_its_manifests_need() {
    let Some(mut site) = Site::new() else { return };
    let check = "quoinctl migrate --dry-run --data-dir /var/lib/moved";
    let etcd = site.start_etcd("first");
    assert!(!site.place.run(check).contains("kubeadm"));
    site.place.kill(etcd);
    site.place
        .run("quoinctl certs --dir pki/etcd server=127.0.0.1 peer=127.0.0.1");
    site.start_etcd(
        "second --cert-file=pki/etcd/server.crt --key-file=pki/etcd/server.key \
         --peer-cert-file=pki/etcd/peer.crt --peer-key-file=pki/etcd/peer.key",
    );
    let said = site.place.run(check);
    assert!(
        commands(&said).contains("# Set etcd.local.dataDir to /var/lib/moved,"),
        "{said}"
    );
}

#[test]
fn flags_that_etcd_does_not_show_are_asked_for() {
    let Some(mut site) = Site::new() else { return };
    let (check, request) = ("quoinctl migrate --dry-run", "does not show its flags");
    let etcd = site.start_etcd("first");
    assert!(!site.place.run(check).contains(request));
    site.place.kill(etcd);
    let http = free_address();
    site.start_etcd(&format!("second --listen-client-http-urls http://{http}"));
    let said = site.place.run(check);
    assert!(said.contains(request), "{said}");
}
