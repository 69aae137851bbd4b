//! The tree of a YAML document.
//!
//! An alias refers to its node instead of copying it, so the tree is never larger than the file.
//! Only the nodes that settings use are expanded, and within a budget.

use super::scalar::Scalar;
use super::spacing;
use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};
use yaml_rust2::parser::{Event, Parser};
use yaml_rust2::scanner::{ScanError, TScalarStyle};

/// How many bytes of keys and values all expansions may visit together: four times the largest file.
const EXPANDED_BYTES_MAX: usize = 4 << 20;

/// How deeply merged mappings may merge others.
const MERGE_DEPTH_MAX: usize = 100;

/// The position of a node in its document.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct NodeId(usize);

/// A value.
#[derive(Debug)]
pub enum Node {
    Scalar(Scalar),
    List(Vec<NodeId>),
    /// Keys and values in turn.
    Mapping(Vec<NodeId>),
}

/// A key of a mapping, with its value.
#[derive(Debug, Clone, Copy)]
pub struct Entry<'d> {
    pub key: &'d str,
    pub value: &'d Node,
    /// The line of the key.
    pub line: usize,
    /// The line of another value for the key, if that was not written to be overridden: the key is
    /// repeated, or a merge key follows it.
    pub replaced_line: Option<usize>,
    /// Whether an alias refers to the value.
    pub is_aliased: bool,
    /// Whether a merge key supplies the value.
    pub is_merged: bool,
}

#[derive(Debug, Default)]
pub struct Document {
    /// The nodes with their lines; the first is the root.
    nodes: Vec<(Node, usize)>,
    aliased: BTreeSet<NodeId>,
    expanded_bytes: Cell<usize>,
}

impl Document {
    /// Parses a file. It may contain further documents only if they are empty.
    pub fn parse(text: &str) -> Result<Document, String> {
        let text = spacing::normalize(text);
        let mut parser = Parser::new_from_str(&text);
        let lines = text.lines().count();
        let mut document = Document::default();
        let mut anchors = BTreeMap::new();
        let mut open: Vec<NodeId> = Vec::new();
        loop {
            let next = parser.next_token();
            let (event, marker) = next.map_err(|error| syntax_error(&error, &text))?;
            let line = marker.line();
            let parent = open.last().copied();
            let (node, anchor) = match event {
                Event::StreamEnd => return Ok(document),
                Event::Nothing | Event::StreamStart | Event::DocumentStart | Event::DocumentEnd => {
                    continue;
                }
                Event::SequenceEnd | Event::MappingEnd => {
                    open.pop();
                    continue;
                }
                Event::Alias(anchor) => {
                    let id = anchors.get(&anchor).copied();
                    let id = id.ok_or_else(|| format!("the alias in line {line} has no anchor"))?;
                    document.aliased.insert(id);
                    document.append(parent, id);
                    continue;
                }
                Event::Scalar(mut value, style, anchor, tag) => {
                    if matches!(style, TScalarStyle::Literal | TScalarStyle::Folded)
                        && parser.peek().is_ok_and(|(_, next)| next.line() > lines)
                    {
                        spacing::remove_added_line_break(&mut value, &text);
                    }
                    let scalar = Scalar::new(value, style == TScalarStyle::Plain, tag);
                    (Node::Scalar(scalar), anchor)
                }
                Event::SequenceStart(anchor, _) => (Node::List(Vec::new()), anchor),
                Event::MappingStart(anchor, _) => (Node::Mapping(Vec::new()), anchor),
            };
            let id = NodeId(document.nodes.len());
            if parent.is_none() && id.0 > 0 && !node.is_null() {
                return Err(format!(
                    "it contains more than one document, and etcd would ignore the one at line \
                     {line}: remove that document, or the '---' before it"
                ));
            }
            if !matches!(node, Node::Scalar(_)) {
                open.push(id);
            }
            anchors.insert(anchor, id);
            document.nodes.push((node, line));
            document.append(parent, id);
        }
    }

    fn append(&mut self, parent: Option<NodeId>, child: NodeId) {
        if let Some(parent) = parent
            && let Node::List(children) | Node::Mapping(children) = &mut self.nodes[parent.0].0
        {
            children.push(child);
        }
    }

    /// Returns the root; `None` if the document is empty.
    pub fn root(&self) -> Option<&Node> {
        let root = self.nodes.first().map(|(node, _)| node);
        root.filter(|node| !node.is_null())
    }

    /// Returns a node, and charges it to the budget.
    pub fn visit(&self, id: NodeId) -> Result<&Node, String> {
        let (node, line) = &self.nodes[id.0];
        let bytes = node.scalar().map_or(0, |scalar| scalar.text.len());
        self.expanded_bytes.update(|sum| sum + bytes + 1);
        if self.expanded_bytes.get() <= EXPANDED_BYTES_MAX {
            Ok(node)
        } else {
            Err(format!(
                "its aliases expand to more than 4 MiB (at line {line})"
            ))
        }
    }

    /// Returns the entries of a mapping, with those that it merges.
    ///
    /// As in etcd, the last value of a key counts, also if a merge key supplies it. Of keys that
    /// differ only in case, the one that sorts last comes last.
    pub fn entries(&self, children: &[NodeId]) -> Result<Vec<Entry<'_>>, String> {
        let mut all = Vec::new();
        self.collect(children, 0, &mut all)?;
        let mut by_key: BTreeMap<String, (usize, BTreeMap<&str, Entry<'_>>)> = BTreeMap::new();
        for (position, mut entry) in all.into_iter().enumerate() {
            let spellings = by_key.entry(entry.key.to_ascii_lowercase());
            let (_, spellings) = spellings.or_insert((position, BTreeMap::new()));
            if let Some(earlier) = spellings.get(entry.key) {
                let line = (!earlier.is_merged).then_some(earlier.line);
                entry.replaced_line = line.or(earlier.replaced_line);
            }
            spellings.insert(entry.key, entry);
        }
        let in_order = BTreeMap::from_iter(by_key.into_values()).into_values();
        Ok(in_order.flat_map(BTreeMap::into_values).collect())
    }

    fn collect<'d>(
        &'d self,
        children: &[NodeId],
        depth: usize,
        entries: &mut Vec<Entry<'d>>,
    ) -> Result<(), String> {
        for [key, id] in children.as_chunks().0 {
            let line = self.nodes[key.0].1;
            let Node::Scalar(key) = self.visit(*key)? else {
                return Err(format!("the key in line {line} is not a string"));
            };
            let value = self.visit(*id)?;
            if !key.is_merge_key() {
                // An entry needs more memory than a short key and its value.
                self.expanded_bytes.update(|sum| sum + 4);
                entries.push(Entry {
                    key: &key.text,
                    value,
                    line,
                    replaced_line: None,
                    is_aliased: self.aliased.contains(id),
                    is_merged: depth > 0,
                });
                continue;
            }
            if depth == MERGE_DEPTH_MAX {
                return Err(format!(
                    "'<<' in line {line} merges its own mapping, or more than {MERGE_DEPTH_MAX} \
                     mappings that merge each other"
                ));
            }
            let sources = match value {
                Node::List(sources) => sources,
                _ => std::slice::from_ref(id),
            };
            // The first mapping of a list takes precedence.
            for source in sources.iter().rev() {
                let Node::Mapping(merged) = self.visit(*source)? else {
                    return Err(format!(
                        "'<<' in line {line} must be followed by a mapping or a list of mappings, \
                         such as *defaults"
                    ));
                };
                self.collect(merged, depth + 1, entries)?;
            }
        }
        Ok(())
    }
}

/// Describes an error of the parser. Text that was copied from a web page often has spaces that YAML
/// takes for letters, and the parser fails only in a later line.
fn syntax_error(error: &ScanError, text: &str) -> String {
    let find_space = |(at, line): (usize, &str)| {
        let mut code = line.chars().take_while(|c| *c != '#');
        let space = u32::from(code.find(|c| c.is_whitespace() && !c.is_ascii())?);
        let line = at + 1;
        Some(format!(
            "; line {line} has U+{space:04X} instead of an ordinary space"
        ))
    };
    let hint = text.lines().enumerate().find_map(find_space);
    format!(
        "it is neither YAML nor JSON: {error}{}",
        hint.unwrap_or_default()
    )
}

impl Node {
    pub fn scalar(&self) -> Option<&Scalar> {
        match self {
            Node::Scalar(scalar) => Some(scalar),
            Node::List(_) | Node::Mapping(_) => None,
        }
    }

    pub fn is_null(&self) -> bool {
        self.scalar().is_some_and(Scalar::is_null)
    }
}
