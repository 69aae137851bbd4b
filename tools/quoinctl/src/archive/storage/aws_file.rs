//! Parses the files in `~/.aws` as the AWS command line does, which is by the rules of Python's `configparser`.
//! Libraries for INI files differ from it in comments, indentation and quotes.

use std::collections::BTreeMap;

/// The section whose entries all others inherit. It is not the profile `default`.
const INHERITED: &str = "DEFAULT";

/// Values by their names, which are in lower case. A value has a line for each line that continues it.
pub type Entries = BTreeMap<String, String>;

/// A heading without its brackets, and what follows it.
#[derive(Debug)]
pub struct Section {
    pub heading: String,
    pub entries: Entries,
}

#[derive(Default)]
struct Parser {
    /// The one that is being read is the last.
    sections: Vec<Section>,
    /// The name of its last entry, and the indentation of that. Deeper lines continue the value.
    last_entry: Option<(String, usize)>,
}

/// Returns the sections in their order. An error names the line, but does not quote it, as it may be secret.
pub fn parse(text: &str) -> Result<Vec<Section>, String> {
    let text = text.replace("\r\n", "\n");
    let mut parser = Parser::default();
    for (at, line) in text.split(['\n', '\r']).enumerate() {
        let added = parser.add_line(line);
        added.map_err(|fault| format!("line {} {fault}", at + 1))?;
    }
    let inherited = parser.take_section(INHERITED).unwrap_or_default();
    for section in &mut parser.sections {
        let own = std::mem::replace(&mut section.entries, inherited.clone());
        section.entries.extend(own);
    }
    Ok(parser.sections)
}

/// Returns an entry that is nested in a value, as below `s3 =`.
pub fn nested<'v>(value: &'v str, name: &str) -> Option<&'v str> {
    let lines = value.strip_prefix('\n')?.lines();
    let mut entries = lines.filter_map(|line| line.split_once('='));
    Some(entries.rfind(|(key, _)| key.trim() == name)?.1.trim())
}

impl Parser {
    fn add_line(&mut self, line: &str) -> Result<(), &'static str> {
        let indentation = line.chars().take_while(|it| it.is_whitespace()).count();
        let line = line.trim();
        // Only whole lines are comments: a value may contain these signs.
        if line.is_empty() || line.starts_with(['#', ';']) {
            return Ok(());
        }
        if let Some(value) = self.value_continued_at(indentation) {
            *value += &format!("\n{line}");
            if value.starts_with('\n') && !line.contains('=') {
                return Err("is indented below an entry without a value, but lacks '='");
            }
            return Ok(());
        }
        match line.strip_prefix('[').and_then(|it| it.rsplit_once(']')) {
            Some((heading, _ignored)) if !heading.is_empty() => self.begin_section(heading),
            _ => self.add_entry(line, indentation),
        }
    }

    fn value_continued_at(&mut self, indentation: usize) -> Option<&mut String> {
        let (name, _) = self
            .last_entry
            .as_ref()
            .filter(|(_, own)| indentation > *own)?;
        self.sections.last_mut()?.entries.get_mut(name)
    }

    fn begin_section(&mut self, heading: &str) -> Result<(), &'static str> {
        let earlier = self.take_section(heading);
        if earlier.is_some() && heading != INHERITED {
            return Err("repeats a heading");
        }
        self.sections.push(Section {
            heading: heading.to_owned(),
            entries: earlier.unwrap_or_default(),
        });
        self.last_entry = None;
        Ok(())
    }

    fn take_section(&mut self, heading: &str) -> Option<Entries> {
        let at = self.sections.iter().position(|it| it.heading == heading)?;
        Some(self.sections.remove(at).entries)
    }

    fn add_entry(&mut self, line: &str, indentation: usize) -> Result<(), &'static str> {
        let section = self.sections.last_mut();
        let section = section.ok_or("precedes the first section header, such as [default]")?;
        let (name, value) = line
            .split_once(['=', ':'])
            .filter(|(name, _)| !name.is_empty())
            .ok_or("is neither a section header, a comment nor NAME = VALUE")?;
        let name = name.trim().to_lowercase();
        let value = value.trim().to_owned();
        if section.entries.insert(name.clone(), value).is_some() {
            return Err("repeats an entry of its section");
        }
        self.last_entry = Some((name, indentation));
        Ok(())
    }
}
