//! What one damaged page of each kind costs a single server, as docs/operating/troubleshooting.md lists it.

use crate::damage::flip;
use crate::link::OpenLink as _;
use crate::programs::quoinctl;
use crate::server::{Server, command, refused, under};
use crate::startup::{assert_refused, directory};
use crate::values::incompressible;
use quoin::api::{
    Error, LeaseGrantRequest, LeaseRevokeRequest, OwnedKeyValue, PutRequest, Request,
};
use quoin::client::ClientError;
use quoin_storage::disk::RealDisk;
use quoin_storage::mvcc::{self, Meta, WriteTxn};
use quoin_storage::page::{MetaPage, PageId};
use quoin_storage::tree::{self, Inspector, TreeId, TreeOptions};
use quoin_testkit::Cluster;
use quoin_testkit::seccomp::forbid_value;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::Arc;
use tempfile::TempDir;

const KEYS: usize = 400;
const LEASE: i64 = 7;
const SECTION: &str = "'The data is damaged'";

fn key(number: usize) -> String {
    format!("key{number:040}")
}

/// The data directory of a stopped server.
struct Store {
    _parent: TempDir,
    dir: PathBuf,
    pairs: Vec<OwnedKeyValue>,
}

impl Store {
    /// Every second key has a lease, and the key 1 has a long value.
    fn new() -> Store {
        let (_parent, dir) = directory();
        let server = Server::start(&dir);
        let mut link = server.link();
        let grant = LeaseGrantRequest {
            ttl: 6_000,
            id: LEASE,
        };
        server.client().lease_grant_with(grant).expect("a lease");
        for number in 0..KEYS {
            let (key, value) = (
                key(number),
                incompressible(if number == 1 { 9_000 } else { 50 }),
            );
            let put = PutRequest {
                lease: [LEASE, 0][number % 2],
                ..PutRequest::new(key.as_bytes(), &value)
            };
            link.request(&Request::Put(put), number as u64 + 1);
        }
        for _ in 0..KEYS {
            link.response().expect("it is answered");
        }
        let (pairs, _) = link.all(b"key").expect("it is served");
        assert_eq!(pairs.len(), KEYS);
        server.stop();
        Store {
            _parent,
            dir,
            pairs,
        }
    }

    fn disk(&self) -> RealDisk {
        RealDisk::open_existing(&self.dir.join("member")).expect("it is ours")
    }

    /// Deletes and purges the last half of the keys, and leaves their removal in the journal. A server does
    /// the same, but flushes so few changes before it stops.
    fn purge_into_journal(&mut self) {
        let options = TreeOptions {
            write_buffer_bytes: 1 << 20,
            reserve_file_bytes: 0,
            ..TreeOptions::default()
        };
        let (mut writer, _shared) =
            tree::open(Arc::new(self.disk()), "tree", options).expect("sound");
        let mut meta = Meta::decode(writer.user_data()).expect("sound");
        let mut txn = writer.begin();
        let mut write = WriteTxn::begin(&mut txn, &mut meta);
        for pair in self.pairs.drain(KEYS / 2..) {
            write.delete(&pair.key).expect("sound");
        }
        write.finish();
        let mut write = WriteTxn::begin(&mut txn, &mut meta);
        write.put(b"other", b"", 0).expect("sound");
        let revision = write.finish();
        mvcc::compact(&mut meta, revision).expect("it exists");
        while !mvcc::compact_step(&mut txn, &mut meta, KEYS).expect("sound") {}
        txn.commit(&meta.encode());
        assert!(writer.checkpoint_now().expect("there is space"));
    }

    fn meta(&self) -> MetaPage {
        let [meta, _] = Inspector::open(&self.disk(), "tree")
            .expect("the file")
            .metas();
        meta.expect("inside").expect("valid")
    }

    /// Returns the pages from the root of a tree to its first leaf.
    fn first_path(&self, tree: TreeId) -> Vec<PageId> {
        let inspector = Inspector::open(&self.disk(), "tree").expect("the file");
        let root = self.meta().roots[tree as usize].page.expect("it has pages");
        let first_child = |id: &PageId| Some(inspector.page(*id)?.cells[0].child?.page.id);
        let path: Vec<PageId> = std::iter::successors(Some(root.id), first_child).collect();
        assert!(path.len() > 1, "the {tree:?} tree has no branch");
        path
    }

    fn first_leaf(&self, tree: TreeId) -> PageId {
        self.first_path(tree).pop().expect("a leaf")
    }

    fn damage(&self, page: PageId) {
        flip(&self.dir.join("member/tree"), page.offset() + 10, 1);
    }

    /// Runs `quoinctl data` on the directory; returns its exit code and its errors.
    fn data(&self, name: &str, file: Option<&Path>) -> (Option<i32>, String) {
        let mut command = Command::new(quoinctl());
        command.stdout(Stdio::null());
        refused(command.args(["data", name]).arg(&self.dir).args(file))
    }

    /// Returns the backup that `quoinctl data save` writes, if it does.
    fn saved(&self) -> Option<Vec<u8>> {
        let file = self.dir.with_extension("db");
        let (code, _) = self.data("save", Some(&file));
        (code == Some(0)).then(|| fs::read(file).expect("it is ours"))
    }

    /// Asserts that a server has all keys, that their lease still deletes them, and that it leaves sound
    /// files.
    fn assert_whole(&self, server: Server) {
        let mut link = server.link();
        assert_eq!(link.all(b"key").expect("it is served").0, self.pairs);
        let revoke = Request::LeaseRevoke(LeaseRevokeRequest { id: LEASE });
        server
            .client()
            .submit(&revoke)
            .and_then(|it| it.wait())
            .expect("it exists");
        assert_eq!(
            link.all(b"key").expect("it is served").0.len(),
            self.pairs.len() / 2
        );
        server.stop();
        assert_eq!(self.data("check", None), (Some(0), String::new()));
    }

    /// Asserts that damage to this page costs nothing but a line in the log.
    fn assert_start_repairs(&self, page: PageId) {
        let backup = self.saved().expect("sound");
        self.damage(page);
        assert!(self.saved() == Some(backup), "the backup differs");
        let server = Server::start(&self.dir);
        server.assert_start_logged(&format!("damaged at page {page}: "));
        assert_eq!(server.metric("quoin_repairs_total"), 1);
        self.assert_whole(server);
    }

    /// Asserts that no command gets past the damage.
    fn assert_needs_backup(&self) {
        assert_eq!(self.saved(), None);
        let (code, said) = self.data("check", None);
        assert!(code == Some(1) && !said.contains("rebuild"), "{said}");
        assert_refused(self.data("rebuild", None), "cannot be rebuilt", SECTION);
    }
}

/// Returns the numbers of the keys whose reads fail.
fn lost_keys(server: &Server) -> Vec<usize> {
    let client = server.client();
    let is_lost = |number: &usize| match client.get(key(*number)) {
        Ok(found) => found.body.map(|_| false).expect("it exists"),
        Err(ClientError::Refused(Error::Corrupt)) => true,
        Err(other) => panic!("{other}"),
    };
    (0..KEYS).filter(is_lost).collect()
}

#[test]
fn the_start_replaces_a_meta_page() {
    Store::new().assert_start_repairs(PageId::META[0]);
}

#[test]
fn the_start_replaces_the_bitmap() {
    let store = Store::new();
    store.assert_start_repairs(store.meta().bitmap.id);
}

#[test]
fn the_start_rebuilds_the_journal_and_purged_keys_stay_deleted() {
    let mut store = Store::new();
    store.purge_into_journal();
    store.assert_start_repairs(store.first_leaf(TreeId::Journal));
}

#[test]
fn the_keys_of_a_leaf_of_the_key_tree_fail_until_the_command_rebuilds_it() {
    let store = Store::new();
    store.damage(store.first_leaf(TreeId::Key));
    assert!(store.saved().is_some());
    let server = Server::start(&store.dir);
    assert!((1..KEYS / 2).contains(&lost_keys(&server).len()));
    assert_refused_as_in_use(store.data("rebuild", None));
    server.stop();
    let advice = format!("'quoinctl data rebuild {}'", store.dir.display());
    assert_refused(store.data("check", None), "damaged at page", &advice);
    assert_eq!(store.data("rebuild", None), (Some(0), String::new()));
    store.assert_whole(Server::start(&store.dir));
}

fn assert_refused_as_in_use((code, said): (Option<i32>, String)) {
    assert!(code == Some(2) && said.contains("in use"), "{said}");
}

#[test]
fn a_write_in_the_log_survives_damage_to_the_key_tree() {
    let mut store = Store::new();
    let server = Server::start(&store.dir);
    server.client().put(key(3), "new").expect("a write");
    store.pairs = server.link().all(b"key").expect("it is served").0;
    server.kill();
    store.damage(store.first_leaf(TreeId::Key));
    let (_, said) = refused(&mut command(&store.dir));
    assert!(said.contains("'quoinctl data rebuild DIR'"), "{said}");
    assert_eq!(store.data("rebuild", None), (Some(0), String::new()));
    store.assert_whole(Server::start(&store.dir));
}

#[test]
fn a_leaf_of_the_revision_tree_costs_its_values() {
    let store = Store::new();
    store.damage(store.first_leaf(TreeId::Revision));
    let server = Server::start(&store.dir);
    assert!((2..KEYS / 2).contains(&lost_keys(&server).len()));
    server.client().put("other", "").expect("a write");
    server.stop();
    store.assert_needs_backup();
}

#[test]
fn a_page_of_a_long_value_costs_that_value() {
    let store = Store::new();
    let inspector = Inspector::open(&store.disk(), "tree").expect("the file");
    let leaf = inspector.page(store.first_leaf(TreeId::Revision));
    let value = leaf.expect("inside").cells[1]
        .value_blob
        .expect("it is long");
    store.damage(value.last_page());
    let server = Server::start(&store.dir);
    assert_eq!(lost_keys(&server), [1]);
    server.stop();
    store.assert_needs_backup();
}

#[test]
fn the_root_of_the_revision_tree_costs_the_store() {
    let store = Store::new();
    store.damage(store.first_path(TreeId::Revision)[0]);
    assert_refused(
        refused(&mut command(&store.dir)),
        "damaged at page",
        SECTION,
    );
    store.assert_needs_backup();
}

#[test]
fn a_leaf_of_the_state_tree_with_a_lease_costs_the_store() {
    let store = Store::new();
    store.damage(store.first_leaf(TreeId::State));
    let (code, said) = refused(&mut command(&store.dir));
    assert!(code == Some(2) && said.contains(SECTION), "{said}");
    store.assert_needs_backup();
}

/// Makes every read of the second meta page fail. Nothing else is read at this offset of a file.
fn with_bad_sector(command: &mut Command, errno: i32) -> &mut Command {
    under(command, forbid_value(libc::SYS_pread64, 3, 4096, errno))
}

#[test]
fn a_single_server_replaces_a_meta_page_that_it_cannot_read() {
    let store = Store::new();
    let mut stuck = command(&store.dir);
    under(
        &mut stuck,
        forbid_value(libc::SYS_pwrite64, 3, 4096, libc::EIO),
    );
    let refusal = refused(with_bad_sector(&mut stuck, libc::EIO));
    assert_refused(
        refusal,
        "page 1: the disk can neither read nor write",
        SECTION,
    );
    let mut save = Command::new(quoinctl());
    save.stdout(Stdio::null())
        .args(["data", "save"])
        .args([&store.dir, &store.dir.with_extension("db")]);
    let (code, said) = refused(with_bad_sector(&mut save, libc::EIO));
    assert!(
        code == Some(0) && said.starts_with("the backup has"),
        "{said}"
    );

    for errno in [libc::EIO, libc::ENODATA] {
        let server = Server::start_as(with_bad_sector(&mut command(&store.dir), errno));
        server.assert_start_logged("page 1: the disk cannot read this meta page");
        server
            .client()
            .put(format!("after{errno}"), "")
            .expect("a write");
        server.kill();
    }
    let server = Server::start(&store.dir);
    assert_eq!(
        server.link().all(b"after").expect("it is served").0.len(),
        2
    );
    store.assert_whole(server);
}

#[test]
fn a_member_replaces_a_meta_page_that_it_cannot_read() {
    let mut cluster = Cluster::direct(3).started();
    for (round, errno) in [libc::EIO, libc::ENODATA].into_iter().enumerate() {
        cluster.put(0, "key", &errno.to_string());
        cluster.kill(0);
        cluster.restart_as(0, with_bad_sector(&mut cluster.command(0), errno));
        cluster.assert_value(0, "key", &errno.to_string());
        assert!(cluster.shows(0, &format!("quoin_repairs_total {}", round + 1)));
    }

    // If the page cannot be written either, the member asks for a new file.
    cluster.kill(0);
    let mut stuck = cluster.command(0);
    under(
        &mut stuck,
        forbid_value(libc::SYS_pwrite64, 3, 4096, libc::EIO),
    );
    let mut member = cluster.spawn_as(0, with_bad_sector(&mut stuck, libc::EIO));
    member.wait_for_log("so this member repairs itself");
    member.kill();
    cluster.restart(0);
    cluster.assert_value(0, "key", &libc::ENODATA.to_string());
}
