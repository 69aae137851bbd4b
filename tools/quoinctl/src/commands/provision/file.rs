//! Reads the file that declares users and roles.
//!
//! It reads the parser's events instead of a tree, because they have line numbers, and keep a name
//! such as `007` as it is written.

use super::owners::{MARKER, OWN_ROLE, describe, marker};
use super::roles::Permissions;
use crate::commands::kv::Interval;
use crate::error::{CommandError, exit, exit_code};
use crate::input;
use crate::output::PermissionKind;
use crate::password::{self, Secret};
use quoin_state::apply::replicated_limits::AUTH_NAME_BYTES_MAX;
use quoin_state::auth::ROOT;
use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io::Read as _;
use std::path::Path;
use std::str::Chars;
use yaml_rust2::parser::{Event, Parser};
use yaml_rust2::scanner::TScalarStyle;

const FILE_BYTES_MAX: usize = 1 << 20;
const OWNER_BYTES_MAX: usize = 128;

/// The contents of a file.
#[derive(Default)]
pub struct Declarations {
    /// The name under which the cluster records what this file has declared. Without one, nothing is deleted.
    pub owner: Option<String>,
    /// The roles, including the own role of each user.
    pub roles: BTreeMap<String, Permissions>,
    pub users: BTreeMap<String, User>,
}

/// A declared user.
pub struct User {
    /// `None` if a certificate identifies the user. An invalid password file affects only this user.
    pub password: Result<Option<Secret>, CommandError>,
    /// The roles, including the user's own.
    pub roles: BTreeSet<String>,
}

impl Declarations {
    /// Reads a file, and the password files that it names.
    pub fn read(path: &Path) -> Result<Declarations, CommandError> {
        let invalid = |why: String| {
            let message = format!("{}: {why}", path.display());
            exit(exit_code::INVALID_INPUT, message)
        };
        let text = read_text(path).map_err(invalid)?;
        let mut reader = Reader {
            parser: Parser::new_from_str(&text),
            directory: path.parent().unwrap_or(path),
            line: 1,
            keys: Vec::new(),
            declared: Declarations::default(),
        };
        if let Err(why) = reader.document() {
            return Err(invalid(format!("{}: {why}", reader.position())));
        }
        reader.declared.check_markers().map_err(invalid)?;
        Ok(reader.declared)
    }

    /// Checks that the server accepts the name of each marker.
    fn check_markers(&self) -> Result<(), String> {
        let Some(owner) = &self.owner else {
            return Ok(());
        };
        for role in self.roles.keys() {
            let bytes = marker(owner, role).len();
            if bytes > AUTH_NAME_BYTES_MAX {
                return Err(format!(
                    "{}: shorten this name or the owner by {} bytes",
                    describe(role),
                    bytes - AUTH_NAME_BYTES_MAX
                ));
            }
        }
        Ok(())
    }
}

fn read_text(path: &Path) -> Result<String, String> {
    let mut bytes = Vec::new();
    File::open(path)
        .and_then(|file| file.take(FILE_BYTES_MAX as u64 + 1).read_to_end(&mut bytes))
        .map_err(|error| format!("{error}; specify a file that this user can read"))?;
    if bytes.is_empty() {
        let why = "the file is empty; to declare nobody, write its owner and 'users: {}'";
        return Err(why.into());
    }
    if bytes.len() > FILE_BYTES_MAX {
        return Err("the file is larger than 1 MiB; split it".into());
    }
    match input::decode(&bytes) {
        // The parser would ignore everything after a zero byte.
        Ok(text) if !text.contains('\0') => Ok(text),
        _ => Err("the file is not UTF-8 text; convert it".into()),
    }
}

/// A position in a file. After an error, it is the position of that error.
struct Reader<'a> {
    parser: Parser<Chars<'a>>,
    /// Password files are relative to this directory.
    directory: &'a Path,
    line: usize,
    /// The keys that lead to the current value.
    keys: Vec<String>,
    declared: Declarations,
}

impl Reader<'_> {
    fn position(&self) -> String {
        match &self.keys[..] {
            [] => format!("line {}", self.line),
            keys => format!("line {}, {}", self.line, keys.join(".")),
        }
    }

    fn document(&mut self) -> Result<(), String> {
        self.mapping(|reader, key| match key {
            "owner" => reader.owner(),
            "roles" => reader.mapping(Self::role),
            "users" => reader.mapping(Self::user),
            _ => Err("unknown key; expected owner, roles or users".into()),
        })?;
        loop {
            match self.next()? {
                Event::StreamEnd => return Ok(()),
                event if is_null(&event) => {}
                _ => return Err("a second document begins; merge it with the first".into()),
            }
        }
    }

    fn owner(&mut self) -> Result<(), String> {
        let owner = string(self.next()?)?;
        if !(1..=OWNER_BYTES_MAX).contains(&owner.len()) || owner.contains(':') {
            return Err(format!(
                "an owner must have 1 to {OWNER_BYTES_MAX} bytes, and no colon"
            ));
        }
        self.declared.owner = Some(owner);
        Ok(())
    }

    fn role(&mut self, name: &str) -> Result<(), String> {
        check_name(name, AUTH_NAME_BYTES_MAX)?;
        for reserved in [OWN_ROLE, MARKER] {
            if name.starts_with(reserved) {
                return Err(format!(
                    "'{reserved}' is reserved for the roles that this command adds; choose another name"
                ));
            }
        }
        let mut permissions = Permissions::default();
        self.mapping(|reader, key| {
            let kind =
                permission_kind(key).ok_or("unknown key; expected read, write or readwrite")?;
            reader.prefixes(kind, &mut permissions)
        })?;
        self.declared.roles.insert(name.to_owned(), permissions);
        Ok(())
    }

    fn user(&mut self, name: &str) -> Result<(), String> {
        check_name(name, AUTH_NAME_BYTES_MAX - OWN_ROLE.len())?;
        let first_line = self.line;
        let own_role = format!("{OWN_ROLE}{name}");
        let mut roles = BTreeSet::from([own_role.clone()]);
        let mut permissions = Permissions::default();
        let mut has_certificate = false;
        let mut password_file = None;
        self.mapping(|reader, key| {
            match key {
                "certificate" => has_certificate = boolean(reader.next()?)?,
                "passwordFile" => password_file = Some(string(reader.next()?)?),
                "roles" => roles.extend(reader.list()?),
                _ => {
                    let kind = permission_kind(key).ok_or(
                        "unknown key; expected certificate, passwordFile, roles, read, write or readwrite",
                    )?;
                    reader.prefixes(kind, &mut permissions)?;
                }
            }
            Ok(())
        })?;
        if has_certificate == password_file.is_some() {
            self.line = first_line;
            return Err("write exactly one of 'certificate: true' and 'passwordFile'".into());
        }
        let read = |file| password::read_file("passwordFile", &self.directory.join(file));
        let password = password_file.map(read).transpose();
        let user = User { password, roles };
        self.declared.users.insert(name.to_owned(), user);
        self.declared.roles.insert(own_role, permissions);
        Ok(())
    }

    fn prefixes(&mut self, kind: PermissionKind, to: &mut Permissions) -> Result<(), String> {
        for prefix in self.list()? {
            to.add(Interval::prefix(prefix.as_bytes()), kind);
        }
        Ok(())
    }

    /// Reads a mapping, which may be absent. `value` reads the value of each key.
    fn mapping(
        &mut self,
        mut value: impl FnMut(&mut Self, &str) -> Result<(), String>,
    ) -> Result<(), String> {
        match self.next()? {
            Event::MappingStart(..) => {}
            event if event == Event::StreamEnd || is_null(&event) => return Ok(()),
            _ => return Err("a mapping is expected, such as {key: value}".into()),
        }
        let mut lines = BTreeMap::new();
        loop {
            let key = match self.next()? {
                Event::MappingEnd => return Ok(()),
                event => string(event)?,
            };
            self.keys.push(key.clone());
            if let Some(first) = lines.insert(key.clone(), self.line) {
                return Err(format!(
                    "duplicate key; merge it with the one in line {first}"
                ));
            }
            value(self, &key)?;
            self.keys.pop();
        }
    }

    /// Reads a list of strings, which may be absent.
    fn list(&mut self) -> Result<Vec<String>, String> {
        let mut items = Vec::new();
        match self.next()? {
            Event::SequenceStart(..) => {}
            event if is_null(&event) => return Ok(items),
            _ => return Err("a list is expected, such as [a, b]".into()),
        }
        loop {
            match self.next()? {
                Event::SequenceEnd => return Ok(items),
                event => items.push(string(event)?),
            }
        }
    }

    fn next(&mut self) -> Result<Event, String> {
        loop {
            let (event, marker) = self.parser.next_token().map_err(|error| {
                self.line = error.marker().line();
                format!("this is neither YAML nor JSON: {}", error.info())
            })?;
            self.line = marker.line();
            match event {
                Event::StreamStart | Event::DocumentStart | Event::DocumentEnd => {}
                Event::Alias(_)
                | Event::Scalar(.., Some(_))
                | Event::SequenceStart(_, Some(_))
                | Event::MappingStart(_, Some(_)) => {
                    return Err("aliases and tags are not supported; write the value itself".into());
                }
                event => return Ok(event),
            }
        }
    }
}

fn check_name(name: &str, bytes_max: usize) -> Result<(), String> {
    if name == ROOT {
        return Err("root cannot be declared; 'quoinctl auth setup' creates it".into());
    }
    if !(1..=bytes_max).contains(&name.len()) {
        return Err(format!("a name must have 1 to {bytes_max} bytes"));
    }
    Ok(())
}

fn permission_kind(key: &str) -> Option<PermissionKind> {
    match key {
        "read" => Some(PermissionKind::Read),
        "write" => Some(PermissionKind::Write),
        "readwrite" => Some(PermissionKind::ReadWrite),
        _ => None,
    }
}

fn is_null(event: &Event) -> bool {
    let Event::Scalar(text, TScalarStyle::Plain, ..) = event else {
        return false;
    };
    matches!(&text[..], "" | "~" | "null" | "Null" | "NULL")
}

fn string(event: Event) -> Result<String, String> {
    match event {
        // A forgotten prefix must not become the empty one, which permits all keys.
        _ if is_null(&event) => Err("a value is missing".into()),
        Event::Scalar(text, ..) => Ok(text),
        _ => Err("a string is expected".into()),
    }
}

fn boolean(event: Event) -> Result<bool, String> {
    let text = string(event).unwrap_or_default().to_ascii_lowercase();
    text.parse().map_err(|_| "write true or false".into())
}
