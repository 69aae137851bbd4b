//! The file with what a member knows about its cluster.

use quoin_data::start_error::StartError;
use quoin_node::cluster::book::{BOOK, BOOK_BYTES_MAX, Book};
use quoin_storage::disk::{Disk, DiskError};
use quoin_transport::sync::lock;
use std::sync::{Arc, Mutex};

/// The file, which several threads change. A server that has always run alone has none.
pub struct BookFile {
    disk: Arc<dyn Disk>,
    /// The contents in memory, and those of the file.
    state: Mutex<(Book, Option<Book>)>,
}

impl BookFile {
    /// Reads the file of the data directory with this log id, if it has one.
    pub fn read(disk: &Arc<dyn Disk>, log_id: u64) -> Result<Option<BookFile>, StartError> {
        let Some(bytes) = disk.read_small(BOOK, BOOK_BYTES_MAX)? else {
            return Ok(None);
        };
        let book = Book::decode(&bytes).ok_or_else(|| {
            StartError::Storage(format!(
                "the file '{BOOK}' in the data directory is damaged, or a newer release has written it"
            ))
        })?;
        // The file may be left from an earlier store in the same directory.
        Ok((book.log_id == log_id).then(|| BookFile {
            disk: Arc::clone(disk),
            state: Mutex::new((book.clone(), Some(book))),
        }))
    }

    /// Prepares a file, which the first [`BookFile::update`] with several members writes.
    pub fn new(disk: &Arc<dyn Disk>, book: Book) -> BookFile {
        BookFile {
            disk: Arc::clone(disk),
            state: Mutex::new((book, None)),
        }
    }

    /// Returns the contents.
    pub fn get(&self) -> Book {
        lock(&self.state).0.clone()
    }

    /// Returns whether the member has, or has had, others.
    pub fn has_had_others(&self) -> bool {
        let (book, stored) = &*lock(&self.state);
        stored.is_some() || book.members.len() > 1
    }

    /// Changes the contents, and makes them durable. After an error, the next call tries that again.
    pub fn update(&self, change: impl FnOnce(&mut Book)) -> Result<(), DiskError> {
        let (book, stored) = &mut *lock(&self.state);
        change(book);
        if stored
            .as_ref()
            .map_or(book.members.len() > 1, |stored| stored != book)
        {
            self.disk.write_small(BOOK, &book.encode())?;
            *stored = Some(book.clone());
        }
        Ok(())
    }
}
