//! The supported gRPC methods.

use super::status::{Code, Status};

/// Defines [`Method`] and [`SERVICES`] from one table of services and their methods.
macro_rules! services {
    ($($service:literal {
        $($name:literal => $method:ident,)*
    })*) => {
        /// A supported method.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
        pub enum Method {
            $($(#[doc = concat!("`", $service, "/", $name, "`")] $method,)*)*
        }

        /// The services: name and methods.
        const SERVICES: &[(&str, &[(&str, Method)])] = &[
            $(($service, &[$(($name, Method::$method)),*])),*
        ];

        impl Method {
            /// All methods.
            pub const ALL: [Method; [$($($name,)*)*].len()] = [$($(Method::$method,)*)*];

            /// Returns the names of the service and of the method.
            pub fn name(self) -> (&'static str, &'static str) {
                match self {
                    $($(Method::$method => ($service, $name),)*)*
                }
            }
        }
    };
}

services! {
    "etcdserverpb.KV" {
        "Range" => Range,
        "RangeStream" => RangeStream,
        "Put" => Put,
        "DeleteRange" => DeleteRange,
        "Txn" => Txn,
        "Compact" => Compact,
    }
    "etcdserverpb.Lease" {
        "LeaseGrant" => LeaseGrant,
        "LeaseRevoke" => LeaseRevoke,
        "LeaseKeepAlive" => LeaseKeepAlive,
        "LeaseTimeToLive" => LeaseTimeToLive,
        "LeaseLeases" => LeaseLeases,
    }
    "etcdserverpb.Watch" {
        "Watch" => Watch,
    }
    "etcdserverpb.Cluster" {
        "MemberList" => MemberList,
        "MemberAdd" => MemberAdd,
        "MemberRemove" => MemberRemove,
        "MemberUpdate" => MemberUpdate,
        "MemberPromote" => MemberPromote,
    }
    "etcdserverpb.Maintenance" {
        "Alarm" => Alarm,
        "Status" => Status,
        "Defragment" => Defragment,
        "Hash" => Hash,
        "HashKV" => HashKv,
        "Snapshot" => Snapshot,
        "MoveLeader" => MoveLeader,
        "Downgrade" => Downgrade,
    }
    "etcdserverpb.Auth" {
        "AuthStatus" => AuthStatus,
        "AuthDisable" => AuthDisable,
        "UserList" => UserList,
        "RoleList" => RoleList,
        "AuthEnable" => AuthEnable,
        "Authenticate" => Authenticate,
        "UserAdd" => UserAdd,
        "UserGet" => UserGet,
        "UserDelete" => UserDelete,
        "UserChangePassword" => UserChangePassword,
        "UserGrantRole" => UserGrantRole,
        "UserRevokeRole" => UserRevokeRole,
        "RoleAdd" => RoleAdd,
        "RoleGet" => RoleGet,
        "RoleDelete" => RoleDelete,
        "RoleGrantPermission" => RoleGrantPermission,
        "RoleRevokePermission" => RoleRevokePermission,
    }
    "grpc.health.v1.Health" {
        "Check" => HealthCheck,
        "List" => HealthList,
        "Watch" => HealthWatch,
    }
    "v3lockpb.Lock" {
        "Lock" => Lock,
        "Unlock" => Unlock,
    }
    "v3electionpb.Election" {
        "Campaign" => Campaign,
        "Proclaim" => Proclaim,
        "Leader" => Leader,
        "Observe" => Observe,
        "Resign" => Resign,
    }
    "quoin.Cluster" {
        "MemberWant" => MemberWant,
    }
    "quoin.Pages" {
        "Metrics" => MetricsPage,
        "Prefixes" => PrefixesPage,
        "Audit" => AuditPage,
        "ProfileAccess" => ProfileAccess,
        "RecoveryAccess" => RecoveryAccess,
    }
    "quoin.Atomic" {
        "Add" => Add,
        "Append" => Append,
        "Claim" => Claim,
        "Txn" => AtomicTxn,
    }
}

const AUTH: &str = "etcdserverpb.Auth";

impl Method {
    /// Whether the method belongs to the Auth service.
    pub fn is_auth(self) -> bool {
        self.name().0 == AUTH
    }

    /// Whether the method belongs to the service of the atomic operations.
    pub fn is_atomic(self) -> bool {
        matches!(
            self,
            Method::Add | Method::Append | Method::Claim | Method::AtomicTxn
        )
    }

    /// Whether the request may contain a password.
    pub fn has_password(self) -> bool {
        matches!(
            self,
            Method::Authenticate | Method::UserAdd | Method::UserChangePassword
        )
    }

    /// Whether the server keeps reading messages after the first. That includes `HealthWatch`,
    /// although its client may send only one: the server has to read a second message to refuse it.
    pub fn is_stream(self) -> bool {
        matches!(
            self,
            Method::LeaseKeepAlive | Method::Watch | Method::HealthWatch
        )
    }

    /// Whether the client may send any number of messages.
    pub fn client_streaming(self) -> bool {
        matches!(self, Method::LeaseKeepAlive | Method::Watch)
    }

    /// Whether the server answers each request message, rather than only sending events.
    pub fn has_response_per_message(self) -> bool {
        !matches!(self, Method::Watch | Method::HealthWatch)
    }

    /// Whether a stream that ends with `status` first gets the responses to its other messages. A
    /// denied renewal is answered at once, while earlier ones are still at the leader, and etcd
    /// answers in order. An unavailable member ends the stream at once, so that the client moves on.
    pub fn answers_others_before(self, status: &Status) -> bool {
        self == Method::LeaseKeepAlive && status.code != Code::Unavailable
    }

    /// Whether the server sends messages without being asked.
    pub fn is_subscription(self) -> bool {
        matches!(self, Method::Watch | Method::Observe | Method::HealthWatch)
    }

    /// Whether the response may have any number of messages.
    pub fn server_streaming(self) -> bool {
        self.is_subscription() || matches!(self, Method::RangeStream | Method::Snapshot)
    }

    /// Whether a call lasts until its client ends it, or until another call does.
    pub fn is_open_ended(self) -> bool {
        self.is_subscription() || matches!(self, Method::Lock | Method::Campaign)
    }

    /// Whether a call may take long, so that the front must be notified when the client cancels it.
    pub fn is_long_running(self) -> bool {
        self.is_subscription()
            || self.has_password()
            || matches!(
                self,
                Method::Lock
                    | Method::Campaign
                    | Method::RangeStream
                    | Method::Hash
                    | Method::HashKv
                    | Method::Snapshot
            )
    }

    /// Whether a call may change the store.
    pub fn may_write(self) -> bool {
        matches!(
            self,
            Method::Put
                | Method::DeleteRange
                | Method::Txn
                | Method::Add
                | Method::Append
                | Method::Claim
                | Method::AtomicTxn
                | Method::Compact
                | Method::LeaseGrant
                | Method::LeaseRevoke
                | Method::Alarm
                | Method::Lock
                | Method::Unlock
                | Method::Campaign
                | Method::Proclaim
                | Method::Resign
                | Method::AuthEnable
                | Method::AuthDisable
                | Method::UserAdd
                | Method::UserDelete
                | Method::UserChangePassword
                | Method::UserGrantRole
                | Method::UserRevokeRole
                | Method::RoleAdd
                | Method::RoleDelete
                | Method::RoleGrantPermission
                | Method::RoleRevokePermission
        )
    }

    /// Returns the path of the method in HTTP/2.
    pub fn path(self) -> String {
        let (service, name) = self.name();
        format!("/{service}/{name}")
    }

    /// Returns the method for the path of an HTTP/2 request, `/service/method`.
    pub fn from_path(path: &str) -> Result<Method, Status> {
        let unimplemented = |text: String| Status::new(Code::Unimplemented, text);
        let parts = path
            .strip_prefix('/')
            .and_then(|path| path.rsplit_once('/'));
        let Some((service, method)) = parts else {
            return Err(unimplemented(format!("malformed method name: {path:?}")));
        };
        let Some((_, served)) = SERVICES.iter().find(|(name, ..)| *name == service) else {
            return Err(unimplemented(format!("unknown service {service}")));
        };
        match served.iter().find(|(name, _)| *name == method) {
            Some((_, found)) => Ok(*found),
            None => Err(unimplemented(format!(
                "unknown method {method} for service {service}"
            ))),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_are_told_apart() {
        assert_eq!(Method::from_path("/etcdserverpb.KV/Put"), Ok(Method::Put));
        for (path, text) in [
            (
                "/etcdserverpb.KV/Get",
                "unknown method Get for service etcdserverpb.KV",
            ),
            ("/etcd.KV/Put", "unknown service etcd.KV"),
            ("/Put", "malformed method name: \"/Put\""),
            ("", "malformed method name: \"\""),
        ] {
            let refused = Method::from_path(path).unwrap_err();
            assert_eq!(
                (refused.code, &*refused.message),
                (Code::Unimplemented, text)
            );
        }
    }

    #[test]
    fn every_method_has_a_name_and_its_own_place() {
        for (place, method) in Method::ALL.into_iter().enumerate() {
            let (service, name) = method.name();
            assert_eq!(Method::from_path(&format!("/{service}/{name}")), Ok(method));
            assert_eq!(method as usize, place);
        }
    }

    /// The methods of etcd 3.7 by service, in the order of its files.
    const OF_ETCD: &[(&str, &[&str])] = &[
        (
            "KV",
            &[
                "Range",
                "RangeStream",
                "Put",
                "DeleteRange",
                "Txn",
                "Compact",
            ],
        ),
        ("Watch", &["Watch"]),
        (
            "Lease",
            &[
                "LeaseGrant",
                "LeaseRevoke",
                "LeaseKeepAlive",
                "LeaseTimeToLive",
                "LeaseLeases",
            ],
        ),
        (
            "Cluster",
            &[
                "MemberAdd",
                "MemberRemove",
                "MemberUpdate",
                "MemberList",
                "MemberPromote",
            ],
        ),
        (
            "Maintenance",
            &[
                "Alarm",
                "Status",
                "Defragment",
                "Hash",
                "HashKV",
                "Snapshot",
                "MoveLeader",
                "Downgrade",
            ],
        ),
        (
            "Auth",
            &[
                "AuthEnable",
                "AuthDisable",
                "AuthStatus",
                "Authenticate",
                "UserAdd",
                "UserGet",
                "UserList",
                "UserDelete",
                "UserChangePassword",
                "UserGrantRole",
                "UserRevokeRole",
                "RoleAdd",
                "RoleGet",
                "RoleList",
                "RoleDelete",
                "RoleGrantPermission",
                "RoleRevokePermission",
            ],
        ),
        ("Health", &["Check", "List", "Watch"]),
        ("Lock", &["Lock", "Unlock"]),
        (
            "Election",
            &["Campaign", "Proclaim", "Leader", "Observe", "Resign"],
        ),
    ];

    #[test]
    fn every_call_of_etcd_is_served() {
        let mut of_etcd: Vec<_> = OF_ETCD
            .iter()
            .flat_map(|(service, names)| names.iter().map(|name| (*service, *name)))
            .collect();
        let mut of_code: Vec<_> = SERVICES
            .iter()
            .filter(|(service, ..)| !service.starts_with("quoin."))
            .flat_map(|(service, served)| {
                let service = service.rsplit('.').next().unwrap_or_default();
                served.iter().map(move |(name, _)| (service, *name))
            })
            .collect();
        of_code.sort_unstable();
        of_etcd.sort_unstable();
        assert_eq!(of_code, of_etcd);
    }
}
