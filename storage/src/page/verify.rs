//! Validation of pages read from disk: a page that passes can be changed without further checks.

use super::format::{
    BLOB_BYTES, BLOB_LEN_MAX, BRANCH, BRANCH_CELL_HEADER, COUNTED, KEY_BLOB, KEY_INLINE_MAX,
    KEY_PREFIX, LEAF, LEAF_CELL_HEADER, LEVEL_MAX, PAGE_BODY, PAGE_HEADER, PAGE_SIZE, PageBytes,
    VALUE_BLOB, VALUE_INLINE_MAX,
};
use super::id::PageId;
use super::layout::{Page, u16_at};
use super::pointer::Blob;
use super::search::KeyBounds;
use rkyv::rancor::Failure;

/// Checks the structure of a page: every slot, cell and length lies inside it, so that reading it
/// can never go out of bounds. `id` is the page that was read.
///
/// The order of keys is not checked here: the CRC in the parent's pointer protects it, and
/// `tree::check` verifies it.
pub fn verify(bytes: &PageBytes, id: PageId) -> Result<&Page, &'static str> {
    let page = rkyv::access::<Page, Failure>(bytes).map_err(|_| "not an archive of a page")?;
    let leaf = match page.kind {
        LEAF => true,
        BRANCH => false,
        _ => return Err("neither leaf nor branch"),
    };
    if page.id() != id {
        return Err("it names itself differently");
    }
    if leaf != (page.level == 0) || page.level > LEVEL_MAX {
        return Err("its level does not fit its kind");
    }
    let count = page.count();
    let heap = page.heap();
    if count == 0 || PAGE_HEADER + 2 * count > heap || heap > PAGE_SIZE {
        return Err("its slots do not fit");
    }
    let mut total = page.dead();
    for index in 0..count {
        total += verify_cell(page, index, leaf)?;
    }
    if total != PAGE_SIZE - heap {
        return Err("its cells do not add up");
    }
    Ok(page)
}

/// Checks one cell and returns its size.
#[inline]
fn verify_cell(page: &Page, index: usize, leaf: bool) -> Result<usize, &'static str> {
    let offset = page.slot(index);
    let cell_header = if leaf {
        LEAF_CELL_HEADER
    } else {
        BRANCH_CELL_HEADER
    };
    if offset < page.heap() || offset + cell_header > PAGE_SIZE {
        return Err("a slot points outside the heap");
    }
    let cell = &page.body[offset - PAGE_HEADER..];
    let flags = cell[0];
    let key = u16_at(cell, 1);
    let value = if leaf { u16_at(cell, 3) } else { 0 };
    let known = if leaf {
        COUNTED | KEY_BLOB | VALUE_BLOB
    } else {
        KEY_BLOB
    };
    if flags & !known != 0 {
        return Err("a cell has unknown flags");
    }
    if cell_header + key + value > cell.len() {
        return Err("a cell reaches beyond the page");
    }
    if key > KEY_INLINE_MAX || value > VALUE_INLINE_MAX {
        return Err("a cell is too long");
    }
    if flags & KEY_BLOB != 0 {
        if key != BLOB_BYTES + KEY_PREFIX {
            return Err("a long key without its pointer");
        }
        let blob = Blob::decode(&cell[cell_header..]);
        if blob.offset > 0 {
            return Err("a long key that does not begin a page");
        }
        verify_blob(blob, KEY_INLINE_MAX)?;
    }
    if flags & VALUE_BLOB != 0 {
        if value != BLOB_BYTES {
            return Err("a long value without its pointer");
        }
        verify_blob(Blob::decode(&cell[cell_header + key..]), VALUE_INLINE_MAX)?;
    }
    if !leaf && !page.child(index).page.is_valid_in_file() {
        return Err("a child pointer to no page");
    }
    Ok(cell_header + key + value)
}

fn verify_blob(blob: Blob, above: usize) -> Result<(), &'static str> {
    let inside = blob.id >= PageId::FIRST && usize::from(blob.offset) < PAGE_SIZE;
    if !inside || blob.len as usize <= above || blob.len > BLOB_LEN_MAX {
        return Err("a blob pointer to no blob");
    }
    Ok(())
}

/// The fuzz target of page decoding: readers can read any page that has a header, and the writer any
/// that passes [`verify`].
pub fn fuzz_page(bytes: &[u8]) {
    let mut copy = [0; PAGE_SIZE];
    let len = bytes.len().min(PAGE_SIZE);
    copy[..len].copy_from_slice(&bytes[..len]);
    if let Ok(meta) = super::MetaPage::decode(&copy) {
        assert!(meta.user_data.len() <= super::USER_DATA_MAX);
    }
    let page = super::page_ref(&copy);
    let is_valid = verify(&copy, page.id()).is_ok();
    if !page.has_header(page.id(), page.level()) {
        assert!(!is_valid);
        return;
    }
    let load = |blob: Blob| {
        assert!(!blob.pages().is_empty());
        Ok::<&[u8], ()>(b"the key of a blob")
    };
    // A search must stay inside the page whatever the bounds and the order of the keys are.
    let key_bounds = page.key_bounds(page.count() / 2, KeyBounds::default());
    for index in 0..page.count() {
        let key = page.stored_key(index);
        assert!(!is_valid || page.cell(index).len() >= key.len());
        let _ = page.key_blob(index);
        let _ = page.counted_before(index);
        if page.is_leaf() {
            let _ = page.stored_value(index);
            let _ = page.value_blob(index);
            let _ = page.find(key, key_bounds, &load);
            let _ = is_valid.then(|| page.bisect(key, &load));
        } else {
            let _ = page.child(index);
            let _ = page.find_child(key, key_bounds, &load);
            let _ = is_valid.then(|| page.bisect_child(key, &load));
        }
    }
    let _ = page.counted();
    assert!(page.used() <= PAGE_BODY);
}
