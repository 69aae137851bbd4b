//! Tables with borders, as etcdctl prints them.

use crate::screen;
use std::io::{self, Write};

/// A table: its header and its rows, all with the same number of cells.
#[derive(Debug, Default)]
pub struct Table {
    pub header: Vec<String>,
    pub rows: Vec<Vec<String>>,
}

impl Table {
    /// Writes the table; the cells of the rows are aligned to the right.
    pub fn write(&self, to: &mut dyn Write) -> io::Result<()> {
        // Like the library that etcdctl uses, print underscores in the header as spaces.
        let header = self.header.iter();
        let header: Vec<String> = header
            .map(|name| name.to_uppercase().replace('_', " "))
            .collect();
        // Escapes count for the width of a column.
        let shown = |row: &Vec<String>| row.iter().map(|cell| screen::name(cell)).collect();
        let rows: Vec<Vec<String>> = self.rows.iter().map(shown).collect();
        let width = |at: usize| {
            let rows = rows.iter().filter_map(|row| row.get(at));
            let cells = rows.chain(header.get(at));
            cells.map(|cell| cell.chars().count()).max().unwrap_or(0)
        };
        let widths: Vec<usize> = (0..header.len()).map(width).collect();
        let border = |left: &str, middle: &str, right: &str| {
            let lines: Vec<String> = widths.iter().map(|width| "─".repeat(width + 2)).collect();
            format!("{left}{}{right}", lines.join(middle))
        };
        writeln!(to, "{}", border("┌", "┬", "┐"))?;
        let cells = header.iter().zip(&widths);
        let cells: Vec<String> = cells
            .map(|(cell, width)| format!(" {cell:^width$} "))
            .collect();
        writeln!(to, "│{}│", cells.join("│"))?;
        writeln!(to, "{}", border("├", "┼", "┤"))?;
        for row in &rows {
            let cells = row.iter().zip(&widths);
            let cells: Vec<String> = cells
                .map(|(cell, width)| format!(" {cell:>width$} "))
                .collect();
            writeln!(to, "│{}│", cells.join("│"))?;
        }
        writeln!(to, "{}", border("└", "┴", "┘"))
    }
}

#[cfg(test)]
mod tests {
    use super::Table;

    #[test]
    fn a_table_has_borders() {
        let table = Table {
            header: vec!["endpoint".to_owned(), "hash_revision".to_owned()],
            rows: vec![vec!["127.0.0.1:2379".to_owned(), "7".to_owned()]],
        };
        let mut out = Vec::new();
        table.write(&mut out).expect("memory");
        let expected = "\
┌────────────────┬───────────────┐
│    ENDPOINT    │ HASH REVISION │
├────────────────┼───────────────┤
│ 127.0.0.1:2379 │             7 │
└────────────────┴───────────────┘
";
        assert_eq!(String::from_utf8(out).expect("text"), expected);
    }
}
