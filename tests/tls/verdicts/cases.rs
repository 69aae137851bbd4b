//! The chains, each with the verdicts that it must get.

use super::maker::{Plan, USER};
use Verdict::{Admitted, OnlyEtcd, OnlyQuoin, Refused};

/// The texts are parts of quoin's reasons.
#[derive(Debug, Clone, Copy)]
pub enum Verdict {
    Admitted,
    Refused(&'static str),
    /// A difference that docs/reference/etcd/tls.md lists.
    OnlyEtcd(&'static str),
    /// Likewise.
    OnlyQuoin,
}

pub struct Case {
    pub name: String,
    pub plans: Vec<Plan>,
    pub as_client: Verdict,
    pub as_server: Verdict,
    /// The host that clients dial.
    pub host: &'static str,
}

const CA: &str = "basicConstraints=critical,CA:TRUE";
const HOST: &str = "m0.etcd";
const UNKNOWN: Verdict = Refused("not signed by a CA");
const UNNAMED: Verdict = Refused("does not name the host");
const OUTSIDE: Verdict = Refused("name constraints");
const CRITICAL: Verdict = Refused("critical");
const EXPIRED: &str = "-days -1";

fn case(name: &str, verdict: Verdict, plans: impl Into<Vec<Plan>>) -> Case {
    Case {
        name: name.to_owned(),
        plans: plans.into(),
        as_client: verdict,
        as_server: verdict,
        host: HOST,
    }
}

/// An intermediate that the other end sends.
pub fn below(issuer: &'static str, id: &'static str) -> Plan {
    Plan {
        id,
        issuer,
        name: id,
        key: id,
        extensions: CA.to_owned(),
        is_sent: true,
        ..Plan::default()
    }
}

pub fn root() -> Plan {
    below("root", "root").listed()
}

fn mid() -> Plan {
    below("root", "mid")
}

pub fn leaf(issuer: &'static str) -> Plan {
    below(issuer, "leaf").named(USER).hosts("DNS:m0.etcd")
}

impl Plan {
    /// Adds extensions.
    pub fn with(self, more: &str) -> Plan {
        let all = format!("{}|{more}", self.extensions);
        self.only(&all)
    }

    /// Replaces the extensions; without any, openssl 3.0 writes version 1.
    fn only(mut self, extensions: &str) -> Plan {
        self.extensions = extensions.to_owned();
        self
    }

    fn hosts(self, names: &str) -> Plan {
        self.only(&format!("subjectAltName={names}"))
    }

    pub fn named(self, name: &'static str) -> Plan {
        Plan { name, ..self }
    }

    pub fn key(self, key: &'static str) -> Plan {
        Plan { key, ..self }
    }

    pub fn options(self, options: &'static str) -> Plan {
        Plan { options, ..self }
    }

    fn mask(self, mask: &'static str) -> Plan {
        Plan { mask, ..self }
    }

    /// Makes it another certificate for the name and the key of this CA.
    fn twin_of(self, id: &'static str) -> Plan {
        self.named(id).key(id)
    }

    fn listed(self) -> Plan {
        self.unsent().also_listed()
    }

    fn also_listed(mut self) -> Plan {
        self.is_listed = true;
        self
    }

    fn unsent(mut self) -> Plan {
        self.is_sent = false;
        self
    }
}

pub fn all() -> Vec<Case> {
    let groups = [
        shapes,
        renewals,
        authorities,
        extensions,
        usages,
        policies,
        constraints,
        hosts,
        keys,
        encodings,
    ];
    groups.iter().flat_map(|group| group()).collect()
}

#[rustfmt::skip]
fn shapes() -> Vec<Case> {
    let unlisted = || below("root", "root");
    let version_1 = |name, plans: Vec<Plan>| Case { as_server: UNNAMED, ..case(name, Admitted, plans) };
    vec![
        case("directly below", Admitted, [root(), leaf("root")]),
        case("two intermediates", Admitted, [root(), mid(), below("mid", "low"), leaf("low")]),
        case("a missing intermediate", UNKNOWN, [root(), mid().unsent(), leaf("mid")]),
        case("an unknown CA with its root", UNKNOWN, [unlisted(), leaf("root")]),
        case("the root is sent", Admitted, [unlisted().also_listed(), mid(), leaf("mid")]),
        case("another order, and one too many", Admitted, [root(), mid(), below("root", "other"), leaf("mid")]),
        case("only the intermediate is listed", Admitted, [unlisted().unsent(), mid().listed(), leaf("mid")]),
        case("its sibling", UNKNOWN, [unlisted(), mid().listed(), below("root", "other"), leaf("other")]),
        case("a listed leaf", Admitted, [unlisted().unsent(), leaf("root").also_listed()]),
        case("a self-signed leaf", UNKNOWN, [leaf("leaf")]),
        case("a listed, self-signed leaf", Admitted, [leaf("leaf").with(CA).also_listed()]),
        case("the same, expired", Refused("expired"), [leaf("leaf").options(EXPIRED).also_listed()]),
        case("a leaf with the name of its root", Admitted, [root().named(USER), leaf("root").with("authorityKeyIdentifier=none")]),
        case("a forged root", UNKNOWN, [root(), below("other", "other").named("root"), leaf("other")]),
        version_1("a leaf of version 1", vec![root(), leaf("root").only("")]),
        version_1("the same, with the name of its root", vec![root().named(USER), leaf("root").only("")]),
        case("a root of version 1", Admitted, [root().only(""), leaf("root")]),
        case("a listed intermediate of version 1", Admitted, [root(), mid().only("").listed(), leaf("mid")]),
        case("a leaf of version 1 issues", Refused("not marked as a CA"), [root(), mid().only(""), leaf("mid")]),
        case("the same, with the name of its root", Refused("not marked as a CA"), [root(), mid().named("root").only(""), leaf("mid")]),
    ]
}

#[rustfmt::skip]
fn renewals() -> Vec<Case> {
    let twin = |issuer| below(issuer, "twin").twin_of("mid");
    let other = || below("other", "other").unsent();
    let (old, new) = (|| below("root", "root").unsent(), || below("new", "new").twin_of("root").listed());
    vec![
        case("an expired leaf", Refused("expired"), [root(), leaf("root").options(EXPIRED)]),
        case("an expired intermediate", Refused("expired"), [root(), mid().options(EXPIRED), leaf("mid")]),
        case("an expired root", Refused("expired"), [root().options(EXPIRED), leaf("root")]),
        case("an expired root and its renewal", Admitted, [root().options(EXPIRED), new(), leaf("root")]),
        case("an expired twin first", Admitted, [root(), mid(), twin("root").options(EXPIRED), leaf("mid")]),
        case("an expired twin last", Admitted, [root(), twin("root").options(EXPIRED), mid(), leaf("mid")]),
        case("cross-signed by an unknown CA", Admitted, [root(), other(), mid(), twin("other"), leaf("mid")]),
        case("a twin without the usage", Admitted, [root(), mid(), twin("root").with("extendedKeyUsage=codeSigning"), leaf("mid")]),
        case("two roots with one name", Admitted, [other().named("root").listed(), root(), leaf("root").with("authorityKeyIdentifier=none")]),
        case("a root with a new serial number", Admitted, [old(), new(), leaf("root").with("authorityKeyIdentifier=keyid,issuer:always")]),
        case("a root with a new key identifier", Admitted, [old(), new().with("subjectKeyIdentifier=0102"), leaf("root")]),
        case("a new key below the old one", Admitted, [root(), mid().named("root"), leaf("mid")]),
        case("the same, with pathlen:0", Refused("pathlen"), [root().only(&format!("{CA},pathlen:0")), mid().named("root"), leaf("mid")]),
    ]
}

/// Each restriction of a CA holds for a listed one, and for an intermediate.
#[rustfmt::skip]
fn authorities() -> Vec<Case> {
    let rows = [
        ("basicConstraints=CA:TRUE,pathlen:0", Refused("pathlen")),
        ("basicConstraints=CA:TRUE,pathlen:1", Admitted),
        ("basicConstraints=CA:TRUE|keyUsage=digitalSignature", Refused("keyCertSign")),
        ("basicConstraints=CA:TRUE|keyUsage=critical,keyCertSign", Admitted),
        ("basicConstraints=CA:TRUE|1.2.3.4=critical,ASN1:NULL", CRITICAL),
        ("basicConstraints=CA:FALSE", Refused("a CA")),
        ("keyUsage=keyCertSign", Refused("a CA")),
    ];
    rows.into_iter().flat_map(|(only, verdict)| [
        case(&format!("root {only}"), verdict, [root().only(only), mid(), leaf("mid")]),
        case(&format!("intermediate {only}"), verdict, [root(), mid().only(only), below("mid", "low"), leaf("low")]),
    ]).collect()
}

fn extensions() -> Vec<Case> {
    let rows = [
        (CA, Admitted),
        ("basicConstraints=CA:FALSE,pathlen:0", Admitted),
        ("keyUsage=critical,keyEncipherment", Admitted),
        ("nsCertType=email|nsComment=text|1.2.3=ASN1:NULL", Admitted),
        ("crlDistributionPoints=critical,URI:http://a/b", Admitted),
        ("authorityInfoAccess=OCSP;URI:http://a", Admitted),
        ("authorityInfoAccess=critical,OCSP;URI:http://a", CRITICAL),
        ("subjectKeyIdentifier=critical,hash", CRITICAL),
        ("nsCertType=critical,client,server", CRITICAL),
        ("1.2.3.4=critical,ASN1:NULL", Refused("1.2.3.4")),
        ("extendedKeyUsage=DER:0500", Refused("malformed")),
    ];
    let each = |(more, verdict)| case(more, verdict, [root(), leaf("root").with(more)]);
    rows.map(each).into()
}

#[rustfmt::skip]
fn usages() -> Vec<Case> {
    let lacks = Refused("usage");
    let rows = [
        ("serverAuth", lacks, Admitted),
        ("clientAuth", Admitted, lacks),
        ("critical,anyExtendedKeyUsage", Admitted, Admitted),
        ("msSGC,1.2.3.4", lacks, lacks),
    ];
    let mut cases = Vec::new();
    for (usage, as_client, as_server) in rows {
        for at in 0..3 {
            let mut plans = [root(), mid(), leaf("mid")];
            plans[at] = plans[at].clone().with(&format!("extendedKeyUsage={usage}"));
            cases.push(Case { as_server, ..case(&format!("{usage} at {at}"), as_client, plans) });
        }
    }
    cases
}

#[rustfmt::skip]
fn policies() -> Vec<Case> {
    let required = |more| format!("policyConstraints=critical,requireExplicitPolicy:0|certificatePolicies={more}");
    let lacks = Refused("policy");
    let rows = [
        ("certificatePolicies=critical,1.2.3".to_owned(), "", Admitted),
        ("policyConstraints=critical,inhibitPolicyMapping:0".to_owned(), "", Admitted),
        (required("1.2.3"), "certificatePolicies=1.2.3", Admitted),
        (required("1.2.3"), "certificatePolicies=1.2.4", lacks),
        (required("1.2.3"), "", lacks),
        (required("1.2.3|policyMappings=critical,1.2.3:1.2.4"), "certificatePolicies=1.2.4", Admitted),
        (required("1.2.3"), "certificatePolicies=anyPolicy", Admitted),
        (required("1.2.3|inhibitAnyPolicy=critical,0"), "certificatePolicies=anyPolicy", lacks),
    ];
    let each = |(above, own): (&str, &str), verdict| {
        case(&format!("{above} over {own}"), verdict, [root(), mid().with(above), leaf("mid").with(own)])
    };
    rows.iter().map(|(above, own, verdict)| each((above, own), *verdict)).collect()
}

#[rustfmt::skip]
fn constraints() -> Vec<Case> {
    let rows = [
        ("critical,permitted;DNS:etcd", "DNS:*.ETCD,IP:10.0.0.1", Admitted),
        ("permitted;DNS:.etcd", "DNS:etcd", OUTSIDE),
        ("permitted;DNS:etcd", "DNS:notetcd", OUTSIDE),
        ("excluded;DNS:m1.etcd", "DNS:*.etcd", OUTSIDE),
        ("excluded;DNS:other", "DNS:m1.etcd.", OUTSIDE),
        ("permitted;DNS:etcd.", "DNS:m1.etcd", OUTSIDE),
        ("permitted;IP:10.0.0.0/255.0.0.0", "IP:10.1.2.3", Admitted),
        ("permitted;IP:10.0.0.0/255.0.0.0", "IP:::1", OUTSIDE),
        ("excluded;IP:10.0.0.0/255.0.0.0", "IP:10.1.2.3", OUTSIDE),
        ("critical,permitted;URI:example.org", "URI:spiffe://example.org/a,URI:https://a.example.org:1/", Admitted),
        ("permitted;URI:.example.org", "URI:spiffe://example.org/a", OUTSIDE),
        ("excluded;URI:example.org", "URI:spiffe://a.example.org/a", OUTSIDE),
        ("excluded;URI:example.org", "URI:spiffe://10.0.0.1/a", OUTSIDE),
        ("permitted;DNS:etcd", "URI:urn:a:b", OUTSIDE),
        ("permitted;URI:.org", "URI:spiffe://a_b.org", OnlyEtcd("name constraints")),
        ("critical,permitted;email:example.org", "email:a@example.org,email:a@b.example.org", Admitted),
        ("permitted;email:a@example.org", "email:b@example.org", OUTSIDE),
        ("excluded;email:example.org", "email:a@b.example.org", OUTSIDE),
        ("permitted;DNS:etcd", "email:nobody", OUTSIDE),
        // Empty constraints for URIs, which stand for all: permitted, and excluded.
        ("DER:3006a00430028600", "URI:spiffe://example.org", Admitted),
        ("DER:3006a10430028600", "URI:spiffe://example.org", OUTSIDE),
        ("permitted;dirName:d|[d]|O=other", "DNS:a", Admitted),
        ("critical,permitted;dirName:d|[d]|O=other", "DNS:a", CRITICAL),
        ("permitted;otherName:msUPN;UTF8:a", "otherName:msUPN;UTF8:b", Admitted),
    ];
    let within = || root().with("nameConstraints=permitted;DNS:etcd");
    let mut cases = vec![
        case("a root's constraints", OUTSIDE, [within(), mid(), leaf("mid").hosts("DNS:m0.etcd,DNS:a")]),
        case("they bind a new key", OUTSIDE, [within(), mid().named("root").with("subjectAltName=DNS:a"), leaf("mid")]),
        Case { host: "10.0.0.1", ..case("but no common name", Admitted, [within(), leaf("root").named("a.example.org").hosts("IP:10.0.0.1")]) },
    ];
    for (limits, names, verdict) in rows {
        let above = mid().with(&format!("nameConstraints={limits}"));
        let own = leaf("mid").hosts(&format!("DNS:m0.etcd,{names}"));
        cases.push(case(&format!("{limits} over {names}"), verdict, [root(), above, own]));
    }
    cases
}

#[rustfmt::skip]
fn hosts() -> Vec<Case> {
    let rows = [
        ("DNS:*.etcd", "m0.etcd", Admitted),
        ("DNS:*.etcd", "a.m0.etcd", UNNAMED),
        ("DNS:*.etcd", "etcd", UNNAMED),
        ("DNS:*", "etcd", UNNAMED),
        ("DNS:m*.etcd", "m0.etcd", UNNAMED),
        ("DNS:*.*.etcd", "a.m0.etcd", UNNAMED),
        ("DNS:M0.Etcd", "m0.ETCD.", Admitted),
        ("DNS:m0.etcd.", "m0.etcd", UNNAMED),
        ("DNS:a b,DNS:m0.etcd:2379,DNS:etcd_1", "etcd_1", Admitted),
        ("DNS:10.0.0.1", "10.0.0.1", UNNAMED),
        ("IP:10.0.0.2", "10.0.0.1", UNNAMED),
    ];
    let mut cases = vec![
        Case { host: "a.example.org", as_server: UNNAMED, ..case("only a common name", Admitted, [root(), leaf("root").named("a.example.org").only("keyUsage=digitalSignature")]) },
        Case { host: "10.0.0.1", ..case("an IPv4-mapped address", OnlyQuoin, [root(), leaf("root").hosts("IP:::ffff:10.0.0.1")]) },
        case("a host that is not ASCII", Refused("SAN"), [root(), leaf("root").hosts("DNS:m0.etcd,DNS:ü")]),
        case("a broken URI", Refused("SAN"), [root(), leaf("root").hosts("DNS:m0.etcd,URI:https://a:b")]),
    ];
    for (names, host, as_server) in rows {
        let plans = [root(), leaf("root").hosts(names)];
        cases.push(Case { host, as_server, ..case(&format!("{names} for {host}"), Admitted, plans) });
    }
    cases
}

#[rustfmt::skip]
fn keys() -> Vec<Case> {
    let kind = Refused("key type");
    let signed = |options, verdict| case(options, verdict, [root().key("rsa"), leaf("root").options(options)]);
    let mut cases = vec![
        signed("-sha512", Admitted),
        signed("-sha1", Refused("SHA-1")),
        signed("-md5", Refused("MD5")),
        signed("-sha224", Refused("SHA-256")),
        signed("-sigopt rsa_padding_mode:pss -sigopt rsa_pss_saltlen:digest", Admitted),
        signed("-sigopt rsa_padding_mode:pss -sigopt rsa_pss_saltlen:max", Refused("salt")),
        case("SHA-1 in an intermediate", Refused("SHA-1"), [root(), mid().options("-sha1"), leaf("mid")]),
        case("SHA-1 in a root", Admitted, [below("root", "root").options("-sha1").also_listed(), leaf("root")]),
        case("a short root", OnlyEtcd("2048"), [root().key("rsa1024"), leaf("root")]),
        case("a short intermediate", OnlyEtcd("2048"), [root(), mid().key("rsa1024"), leaf("mid")]),
        case("secp256k1", kind, [root(), mid().key("k256"), leaf("mid")]),
        case("a curve without a name", kind, [root(), mid().key("explicit"), leaf("mid")]),
        case("a key only for PSS", Refused("issue"), [root(), mid().key("rsa-pss"), leaf("mid")]),
        case("Ed448", Refused("issue"), [root(), mid().key("ed448"), leaf("mid")]),
    ];
    for key in ["rsa", "p384", "p521", "ed25519"] {
        cases.push(case(key, Admitted, [root().key(key), leaf("root").key(key)]));
    }
    cases
}

#[rustfmt::skip]
fn encodings() -> Vec<Case> {
    let (bmp, t61) = ("MASK:0x800", "MASK:0x4");
    let twin = || below("twin", "twin").twin_of("root").unsent();
    vec![
        case("BMPString", Admitted, [root().mask(bmp), leaf("root").named("Jürgen").mask(bmp)]),
        case("T61String", Admitted, [root().mask(t61), leaf("root").named("Jürgen").mask(t61)]),
        case("UTF8String", Admitted, [root(), leaf("root").named("Jürgen").mask("utf8only")]),
        case("an issuer in another encoding", UNKNOWN, [root(), twin().mask("nombstr"), leaf("twin")]),
        case("an issuer in capitals", UNKNOWN, [root(), twin().named("ROOT"), leaf("twin")]),
        case("serial number 0", Admitted, [root(), leaf("root").options("-set_serial 0")]),
        case("a negative serial number", Refused("negative"), [root(), leaf("root").options("-set_serial -5")]),
    ]
}
