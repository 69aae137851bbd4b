//! The messages of the Cluster service.

use super::ids::{DirectoryId, MemberId};
use super::method::Method;
use super::pb::{Fields, Malformed, Value, elements_of, numbers_of};
use super::pb::{put_bool, put_bytes, put_element, put_message, put_u64};
use super::request::DecodeError;
use super::response::put_response;
use super::status::{Code, Status};
use super::url;
use quoin_protocol::api::Header;

/// The numbers of quoin's own fields in a member; etcd is unlikely to ever use them.
const SUPPORTED_VERSION: u32 = 1000;
const DIRECTORY: u32 = 1001;
const IS_ADDED: u32 = 1002;
const IS_AWAITED: u32 = 1003;

/// The most bytes that the peer URLs of a member may take, with three for the framing of each. They
/// must fit in the context of a log entry.
pub const URL_BYTES_MAX: usize = 900;

/// The longest request for wanted members. It has space for more of them than a cluster may have.
const WANTED_BYTES_MAX: usize = 16 << 10;

const INVALID_URLS: &str = "etcdserver: given member URLs are invalid";

/// A member of the cluster. Clients receive the fields up to `is_learner`.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Member {
    /// The member's id.
    pub id: MemberId,
    /// The member's name; empty until it has started.
    pub name: String,
    /// The addresses for its peers.
    pub peer_urls: Vec<String>,
    /// The addresses for clients.
    pub client_urls: Vec<String>,
    /// Whether the member was added without a vote, and has not been promoted.
    pub is_learner: bool,
    /// The newest cluster version that the member supports.
    pub supported_version: u8,
    /// The id of the member's data directory, if it is known.
    pub directory: Option<DirectoryId>,
    /// Whether the member was added to a running cluster, and so is not an initial member.
    pub is_added: bool,
    /// Whether a restored cluster serves only when this member votes.
    pub is_awaited: bool,
}

impl Member {
    /// Returns whether the two have a peer URL in common.
    pub fn shares_url(&self, other: &Member) -> bool {
        let mut urls = self.peer_urls.iter();
        urls.any(|own| other.peer_urls.iter().any(|url| url::is_same(own, url)))
    }

    /// Returns how messages name the member.
    pub fn label(&self) -> String {
        match self.name.as_str() {
            "" => format!("{:x}", self.id),
            name => format!("'{name}'"),
        }
    }

    /// Returns the protobuf message `Member`, with quoin's own fields.
    pub fn encode(&self) -> Vec<u8> {
        let mut record = Vec::new();
        self.put_public(&mut record);
        put_u64(
            &mut record,
            DIRECTORY,
            DirectoryId::encode(self.directory).into(),
        );
        put_bool(&mut record, IS_ADDED, self.is_added);
        put_bool(&mut record, IS_AWAITED, self.is_awaited);
        // This field is the last despite its number: members compare the stored bytes.
        let version = self.supported_version.into();
        put_u64(&mut record, SUPPORTED_VERSION, version);
        record
    }

    fn put_public(&self, out: &mut Vec<u8>) {
        put_u64(out, 1, self.id.0);
        put_bytes(out, 2, self.name.as_bytes());
        for (field, urls) in [(3, &self.peer_urls), (4, &self.client_urls)] {
            for url in urls {
                put_element(out, field, url.as_bytes());
            }
        }
        put_bool(out, 5, self.is_learner);
    }

    /// Decodes the result of [`Member::encode`].
    pub fn decode(record: &[u8]) -> Result<Member, Malformed> {
        let mut member = Member::default();
        let mut fields = Fields::of(record);
        while let Some((field, value)) = fields.field()? {
            let number = value.number().unwrap_or(0);
            match field {
                1 => member.id = MemberId(number),
                2 => member.name = text(value)?,
                3 => member.peer_urls.push(text(value)?),
                4 => member.client_urls.push(text(value)?),
                5 => member.is_learner = number != 0,
                SUPPORTED_VERSION => {
                    member.supported_version = u8::try_from(number).unwrap_or(u8::MAX);
                }
                DIRECTORY => member.directory = DirectoryId::decode(number as u32),
                IS_ADDED => member.is_added = number != 0,
                IS_AWAITED => member.is_awaited = number != 0,
                _ => {}
            }
        }
        Ok(member)
    }
}

/// Returns the value of a string field.
pub fn text(value: Value<'_>) -> Result<String, Malformed> {
    let mut bytes = &b""[..];
    value.set_string(&mut bytes)?;
    Ok(String::from_utf8_lossy(bytes).into_owned())
}

/// A request to change the members.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum MemberRequest {
    /// Add a member.
    Add {
        /// Where the others reach it.
        peer_urls: Vec<String>,
        /// Whether it stays without a vote until it is promoted.
        is_learner: bool,
    },
    /// Remove the member with this id.
    Remove(MemberId),
    /// Replace the peer URLs of the member with this id.
    Update(MemberId, Vec<String>),
    /// Give the learner with this id a vote.
    Promote(MemberId),
    /// Record the data directory with which an added member starts. Only members ask for this.
    Bind(MemberId, DirectoryId),
    /// Open and close vacancies, and remove members, until the cluster has what the operator wants.
    Want(WantedMembers),
    /// Remove the member with this id, and open a vacancy in its place. Only members ask for this.
    Replace(MemberId),
    /// Add a server in the place of a vacancy. Only members ask for this.
    Admit {
        /// The id of the vacancy, which becomes that of the member.
        vacancy: MemberId,
        /// The server's data directory.
        directory: DirectoryId,
        /// Whether it need not wait for other members that have yet to catch up.
        overtakes: bool,
    },
    /// Exchange the peer URLs of a member and of a vacancy. Only a member that runs at those of the
    /// vacancy asks for this.
    Relocate {
        /// The id of the member.
        member: MemberId,
        /// The id of the vacancy.
        vacancy: MemberId,
    },
}

/// The members that the operator wants.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct WantedMembers {
    /// Their names and peer URLs.
    pub members: Vec<Member>,
    /// What the list means.
    pub mode: WantMode,
}

/// What a list of members means. The numbers are part of the protocols.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum WantMode {
    /// These and no others.
    #[default]
    Exactly = 0,
    /// These, and the current members and vacancies.
    Also = 1,
    /// The current members and vacancies, except these.
    Without = 2,
}

impl WantMode {
    /// The names of the modes in JSON, in the order of their numbers.
    pub const NAMES: [&str; 3] = ["EXACTLY", "ALSO", "WITHOUT"];

    /// Returns the mode with this number.
    pub fn from_number(number: u64) -> Option<WantMode> {
        let mut modes = [WantMode::Exactly, WantMode::Also, WantMode::Without].into_iter();
        modes.find(|mode| *mode as u64 == number)
    }
}

impl WantedMembers {
    /// Returns a list in its usual form, or says what is wrong with it.
    pub fn new(listed: Vec<Member>, mode: WantMode) -> Result<WantedMembers, &'static str> {
        if listed.is_empty() && mode == WantMode::Exactly {
            return Err("quoin: the list of wanted members is empty");
        }
        let mut members: Vec<Member> = Vec::new();
        for Member {
            name, peer_urls, ..
        } in listed
        {
            let member = Member {
                name,
                peer_urls: check_urls(&peer_urls).ok_or(INVALID_URLS)?,
                ..Member::default()
            };
            let is_twin = |other: &Member| {
                other.shares_url(&member) || !member.name.is_empty() && other.name == member.name
            };
            if members.iter().any(is_twin) {
                return Err("quoin: two wanted members have the same name or peer URL");
            }
            members.push(member);
        }
        Ok(WantedMembers { members, mode })
    }

    fn from_call(message: &[u8]) -> Result<WantedMembers, Status> {
        let malformed = |error| DecodeError::Malformed(error).on(Method::MemberWant);
        let invalid = |text| Status::new(Code::InvalidArgument, text);
        if message.len() > WANTED_BYTES_MAX {
            return Err(invalid("quoin: the list of wanted members is too long"));
        }
        let [mode] = numbers_of(message, [2]).map_err(malformed)?;
        let mode = WantMode::from_number(mode.cast_unsigned());
        let mode = mode.ok_or(invalid(
            "quoin: the list of wanted members has an unknown mode",
        ))?;
        let records = elements_of(message, 1).map_err(malformed)?;
        let listed: Result<_, _> = records.into_iter().map(Member::decode).collect();
        WantedMembers::new(listed.map_err(malformed)?, mode).map_err(invalid)
    }
}

impl MemberRequest {
    /// Decodes the message of a call that changes the members.
    pub fn from_call(method: Method, message: &[u8]) -> Result<MemberRequest, Status> {
        if method == Method::MemberWant {
            return WantedMembers::from_call(message).map(MemberRequest::Want);
        }
        let malformed = |error| DecodeError::Malformed(error).on(method);
        let mut id = 0;
        let mut is_learner = false;
        let mut urls = Vec::new();
        let mut fields = Fields::of(message);
        while let Some((field, value)) = fields.field().map_err(malformed)? {
            match (method, field) {
                // More URLs than this are refused below, so they need no memory.
                (Method::MemberAdd, 1) | (Method::MemberUpdate, 2)
                    if urls.len() < URL_BYTES_MAX =>
                {
                    urls.push(text(value).map_err(malformed)?);
                }
                (Method::MemberAdd, 2) => value.set_bool(&mut is_learner),
                (_, 1) => id = value.number().unwrap_or(id),
                _ => {}
            }
        }
        let urls = check_urls(&urls).ok_or(Status::new(Code::InvalidArgument, INVALID_URLS));
        Ok(match method {
            Method::MemberAdd => MemberRequest::Add {
                peer_urls: urls?,
                is_learner,
            },
            Method::MemberUpdate => MemberRequest::Update(MemberId(id), urls?),
            Method::MemberRemove => MemberRequest::Remove(MemberId(id)),
            _ => MemberRequest::Promote(MemberId(id)),
        })
    }
}

/// Returns peer URLs in their usual form and in order; `None` if there are none, or if one is invalid.
pub fn check_urls(urls: &[String]) -> Option<Vec<String>> {
    let read = |text: &String| Some(url::parse(text.trim()).ok()?.to_string());
    let mut urls: Vec<String> = urls.iter().map(read).collect::<Option<_>>()?;
    let bytes: usize = urls.iter().map(|url| url.len() + 3).sum();
    // Lists of members separate URLs by commas, and the file `members` has lines.
    let is_separator = |character: char| character == ',' || character.is_control();
    let fits = (1..=URL_BYTES_MAX).contains(&bytes);
    urls.sort_unstable();
    urls.dedup();
    (fits && !urls.iter().any(|url| url.contains(is_separator))).then_some(urls)
}

/// Returns the members in a file in the form of `--initial-cluster`. Commas or lines separate the entries
/// there, and `#` begins a comment.
pub fn list_in_file(text: &str) -> String {
    let lines = text.split(['\n', '\r']);
    let entries = lines.filter_map(|line| line.split('#').next());
    Vec::from_iter(entries.map(str::trim)).join(",")
}

/// Why a change of the members is refused. The numbers are part of the protocol between members.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MemberRefusal {
    /// There is no such member.
    NotFound = 1,
    /// The id is, or was, that of another member.
    IdExists = 2,
    /// Another member has one of the URLs.
    UrlExists = 3,
    /// Fewer than a majority of the voters would have started.
    NotEnoughStarted = 4,
    /// Fewer than a majority of the voters would be reachable.
    Unhealthy = 5,
    /// The member to promote has a vote already.
    NotLearner = 6,
    /// The learner to promote has not caught up.
    NotInSync = 7,
    /// The cluster has as many learners as `--max-learners` allows.
    TooManyLearners = 8,
    /// The cluster has as many members as any may have.
    TooManyMembers = 9,
    /// A member has not published its version. Only a leader of 0.10.0 refuses for this reason.
    OldRelease = 10,
    /// The member has started with another data directory before.
    OtherDirectory = 11,
    /// Too many changes are waiting.
    Busy = 12,
    /// There is no leader.
    NoLeader = 13,
    /// The member to replace still runs.
    Running = 14,
    /// Another new member has yet to catch up.
    OtherJoins = 15,
    /// A wanted member has the name of a member with other peer URLs, or its URLs under another name.
    OtherUrls = 16,
    /// Most of the wanted voters do not vote, or do not run.
    WantedMissing = 17,
    /// The cluster has the wanted members and vacancies. Clients receive this as a success.
    AsWanted = 18,
    /// The server has `--temporary`. It has no peers, so this number never reaches one.
    Temporary = 19,
}

/// The code and the text of each refusal; etcd's clients recognize errors by their texts.
#[rustfmt::skip]
const REFUSALS: [(MemberRefusal, Code, &str); 19] = [
    (MemberRefusal::NotFound, Code::NotFound, "etcdserver: member not found"),
    (MemberRefusal::IdExists, Code::FailedPrecondition, "etcdserver: member ID already exist"),
    (MemberRefusal::UrlExists, Code::FailedPrecondition, "etcdserver: Peer URLs already exists"),
    (MemberRefusal::NotEnoughStarted, Code::FailedPrecondition, "etcdserver: re-configuration failed due to not enough started members"),
    (MemberRefusal::Unhealthy, Code::Unavailable, "etcdserver: unhealthy cluster"),
    (MemberRefusal::NotLearner, Code::FailedPrecondition, "etcdserver: can only promote a learner member"),
    (MemberRefusal::NotInSync, Code::FailedPrecondition, "etcdserver: can only promote a learner member which is in sync with leader"),
    (MemberRefusal::TooManyLearners, Code::FailedPrecondition, "etcdserver: too many learner members in cluster"),
    (MemberRefusal::TooManyMembers, Code::FailedPrecondition, "quoin: the cluster has nine members, which is the limit; remove one first"),
    (MemberRefusal::OldRelease, Code::FailedPrecondition, "quoin: a member runs a release whose members cannot change, or has never started; upgrade it, start it or remove it first"),
    (MemberRefusal::OtherDirectory, Code::FailedPrecondition, "quoin: the member has started with another data directory before"),
    (MemberRefusal::Busy, Code::ResourceExhausted, "etcdserver: too many requests"),
    (MemberRefusal::NoLeader, Code::Unavailable, "etcdserver: no leader"),
    (MemberRefusal::Running, Code::FailedPrecondition, "quoin: the member still runs"),
    (MemberRefusal::OtherJoins, Code::FailedPrecondition, "quoin: another new member has yet to catch up"),
    (MemberRefusal::OtherUrls, Code::FailedPrecondition, "quoin: a wanted member has the name of a member with other peer URLs, or the URLs of a member with another name; correct the list, or change the URLs with 'member update'"),
    (MemberRefusal::WantedMissing, Code::FailedPrecondition, "quoin: no voter is removed before most of the wanted ones run and vote; start them, or correct the list"),
    (MemberRefusal::AsWanted, Code::AlreadyExists, "quoin: the cluster has the wanted members"),
    (MemberRefusal::Temporary, Code::FailedPrecondition, "quoin: a temporary server runs alone; start it without --temporary to change its members"),
];

impl MemberRefusal {
    /// Returns the refusal with this number.
    pub fn from_number(number: u64) -> Option<MemberRefusal> {
        let mut refusals = REFUSALS.iter().map(|row| row.0);
        refusals.find(|refusal| *refusal as u64 == number)
    }
}

impl From<MemberRefusal> for Status {
    fn from(refusal: MemberRefusal) -> Status {
        let (_, code, text) = REFUSALS[refusal as usize - 1];
        Status::new(code, text)
    }
}

/// Responds to any call of the service with all members; only `MemberAdd` has an `added` one. These
/// responses have no revision in their headers.
pub fn encode_members(
    header: &Header,
    added: Option<&Member>,
    members: &[Member],
    out: &mut Vec<u8>,
) {
    let header = Header {
        revision: 0,
        ..*header
    };
    put_response(out, Some(&header), |out| {
        if let Some(added) = added {
            put_message(out, 2, |out| added.put_public(out));
        }
        for member in members {
            let field = 2 + u32::from(added.is_some());
            put_message(out, field, |out| member.put_public(out));
        }
    });
}

/// Responds to `MemberWant`.
pub fn encode_wanted(header: &Header, members: &[Member], vacancies: &[Member], out: &mut Vec<u8>) {
    put_response(out, Some(header), |out| {
        for (field, list) in [(2, members), (3, vacancies)] {
            for member in list {
                put_message(out, field, |out| member.put_public(out));
            }
        }
    });
}

/// Returns the members as etcd lists them at `/members` on its port for peers.
pub fn members_page(members: &[Member]) -> String {
    let entry = |member: &Member| {
        let mut entry = serde_json::json!({"id": member.id.0, "peerURLs": member.peer_urls});
        if member.is_learner {
            entry["isLearner"] = true.into();
        }
        if !member.name.is_empty() {
            entry["name"] = member.name.clone().into();
        }
        if !member.client_urls.is_empty() {
            entry["clientURLs"] = member.client_urls.clone().into();
        }
        entry
    };
    format!(
        "{}\n",
        serde_json::Value::from_iter(members.iter().map(entry))
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::{SHORT_HEADER as HEADER, written};

    #[test]
    fn a_member_is_listed_without_a_revision() {
        let member = Member {
            id: MemberId(2),
            name: "n".to_owned(),
            peer_urls: vec!["p".to_owned()],
            client_urls: vec!["c".to_owned(), "d".to_owned()],
            supported_version: 3,
            directory: DirectoryId::decode(9),
            ..Member::default()
        };
        let message = written(|out| encode_members(&HEADER, None, &[member], out));
        let (head, rest) = message.split_at(8);
        assert_eq!(head, [0x0a, 6, 8, 1, 16, 2, 32, 4]);
        assert_eq!(
            rest,
            b"\x12\x0e\x08\x02\x12\x01n\x1a\x01p\x22\x01c\x22\x01d"
        );
    }

    #[test]
    fn each_refusal_has_its_own_row() {
        for (at, (refusal, _, text)) in REFUSALS.into_iter().enumerate() {
            assert_eq!(MemberRefusal::from_number(at as u64 + 1), Some(refusal));
            assert_eq!(Status::from(refusal).message, text);
        }
    }

    #[test]
    fn urls_that_no_member_could_dial_or_store_are_invalid() {
        let check =
            |urls: &[&str]| check_urls(&urls.iter().map(|url| (*url).into()).collect::<Vec<_>>());
        let sorted = check(&["https://b:1/", " http://a:2", "http://a:2"]);
        assert_eq!(sorted.unwrap(), ["http://a:2", "https://b:1"]);
        let long = format!("http://{}:1", "a".repeat(URL_BYTES_MAX));
        for url in [
            "",
            "a:1",
            "http://a",
            "ftp://a:1",
            "http://a:1/x",
            "http://a,b:1",
            &long,
        ] {
            assert_eq!(check(&[url]), None, "{url}");
        }
        assert_eq!(check(&[]), None);
    }

    #[test]
    fn a_member_has_these_bytes() {
        let member = Member {
            id: MemberId(7),
            name: "a".into(),
            peer_urls: vec!["p".into()],
            client_urls: vec!["c".into()],
            is_learner: true,
            supported_version: 3,
            directory: DirectoryId::decode(9),
            is_added: true,
            is_awaited: false,
        };
        let bytes =
            b"\x08\x07\x12\x01a\x1a\x01p\x22\x01c\x28\x01\xc8\x3e\x09\xd0\x3e\x01\xc0\x3e\x03";
        assert_eq!(member.encode(), bytes);
        assert_eq!(Member::decode(bytes), Ok(member));
        let awaited = Member {
            is_awaited: true,
            ..Member::default()
        };
        assert_eq!(awaited.encode(), b"\xd8\x3e\x01");
        assert_eq!(Member::decode(b"\xd8\x3e\x01"), Ok(awaited));
    }

    #[test]
    fn a_list_of_wanted_members_is_checked() {
        let check = |entries: &[(&str, &str)], mode| {
            let member = |(name, url): &(&str, &str)| Member {
                name: (*name).to_owned(),
                peer_urls: vec![(*url).to_owned()],
                ..Member::default()
            };
            WantedMembers::new(entries.iter().map(member).collect(), mode).is_ok()
        };
        assert!(check(
            &[("", "http://a:1"), ("", "http://b:1")],
            WantMode::Exactly
        ));
        assert!(check(&[], WantMode::Also));
        assert!(!check(&[], WantMode::Exactly));
        assert!(!check(&[("a", "a:1")], WantMode::Exactly));
        assert!(!check(
            &[("a", "http://a:1"), ("a", "http://b:1")],
            WantMode::Exactly
        ));
        assert!(!check(
            &[("a", "http://a:1"), ("b", "http://a:1/")],
            WantMode::Exactly
        ));
    }
}
