//! This member, as it introduces itself to the others.

use super::directories::Directories;
use crate::etcd::{Member, url};
use crate::node::cluster::roster::Roster;
use crate::node::messages::ClusterId;
use crate::node::peer::cluster_version::SUPPORTED;
use crate::node::peer::frame::Hello;
use crate::runtime::config::Url;
use crate::runtime::data_dir::book_file::BookFile;
use crate::runtime::tls::TlsContext;
use crate::sync::lock;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Mutex};

/// See the module.
pub struct LocalMember {
    pub cluster: ClusterId,
    pub id: u64,
    /// The number of its data directory.
    pub directory: u32,
    pub book: Arc<BookFile>,
    pub directories: Directories,
    pub tls: Option<Arc<TlsContext>>,
    /// Whether another member has reported that this one was removed.
    pub is_removed: AtomicBool,
    roster: Mutex<Arc<Roster>>,
}

impl LocalMember {
    /// Begins with the members in the book.
    pub fn new(
        (cluster, id): (ClusterId, u64),
        book: Arc<BookFile>,
        directories: Directories,
        tls: Option<Arc<TlsContext>>,
    ) -> LocalMember {
        let known = book.get();
        let roster = Roster {
            members: known.members,
            ..Roster::default()
        };
        LocalMember {
            cluster,
            id,
            directory: known.directory,
            book,
            directories,
            tls,
            is_removed: AtomicBool::new(false),
            roster: Mutex::new(Arc::new(roster)),
        }
    }

    /// Returns the members, as last seen in the store.
    pub fn roster(&self) -> Arc<Roster> {
        Arc::clone(&lock(&self.roster))
    }

    pub fn set_roster(&self, roster: Roster) {
        *lock(&self.roster) = Arc::new(roster);
    }

    /// Returns the first frame for another member.
    pub fn hello(&self, to: u64) -> Hello {
        Hello {
            cluster: self.cluster,
            from: self.id,
            to,
            supported_version: SUPPORTED,
            cluster_version: self.roster().version,
            directory: self.directory,
        }
    }

    /// Returns the data directory that another member must have; 0 if it is not known.
    pub fn directory_of(&self, member: u64) -> u32 {
        match self
            .roster()
            .member(member)
            .map_or(0, |member| member.directory)
        {
            0 => self.directories.recorded(member),
            known => known,
        }
    }

    /// Returns the directory that a member must have, after it has connected with `directory`. That of
    /// a founder is recorded now; that of an added member is in the log, which may not be applied
    /// here yet. The result is 0 if nothing can be recorded.
    pub fn admit_directory(&self, member: u64, directory: u32) -> u32 {
        match self.roster().member(member) {
            Some(known) if known.directory != 0 => known.directory,
            Some(Member {
                is_added: false, ..
            }) => self.directories.record(member, directory),
            _ => directory,
        }
    }
}

/// Returns those of these URLs that are valid.
pub fn parse_urls(urls: &[String]) -> Vec<Url> {
    urls.iter()
        .filter_map(|text| url::parse(text).ok())
        .collect()
}
