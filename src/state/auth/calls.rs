//! The messages of etcd's Auth service.

use super::hash_text;
use super::records::Record;
use super::{AuthState, Change, Class, Permission, ROOT, Role, User};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use quoin_etcd::pb::{self, Fields, Malformed, Value};
use quoin_etcd::{DecodeError, Method, Status, put_response};
use quoin_protocol::api::{AuthError, Header};
use quoin_storage::mvcc::Error;
use quoin_storage::tree::TreeRead;

/// A call of the Auth service. It may contain a password, so it cannot be printed.
pub enum AuthCall<'a> {
    /// A request for a token.
    Login {
        /// The user's name.
        user: &'a str,
        /// The password.
        password: &'a [u8],
    },
    /// A question about users and roles.
    Query(Query<'a>),
    /// A change. If there is a password, its hash has yet to replace the one in the change.
    Change(Change, Option<&'a [u8]>),
    /// A change that is refused for its form, once it is clear that the caller may make changes.
    Invalid(AuthError),
}

/// A question about users and roles.
#[derive(Debug, Clone, Copy)]
pub enum Query<'a> {
    /// Whether authentication is enabled, and the revision of the auth store.
    Status,
    /// The names of all users.
    Users,
    /// The names of all roles.
    Roles,
    /// The roles of a user.
    User(&'a str),
    /// The permissions of a role.
    Role(&'a str),
}

/// The fields of a request. In this service, all of them have a length.
struct Request<'a>(Fields<'a>);

impl<'a> Request<'a> {
    /// Returns each occurrence of a field.
    fn all(&self, field: u32) -> impl Iterator<Item = &'a [u8]> + use<'a> {
        let mut fields = self.0.clone();
        let fields = std::iter::from_fn(move || fields.field().ok().flatten());
        fields.filter_map(move |(number, value)| value.bytes().filter(|_| number == field))
    }

    fn bytes(&self, field: u32) -> Vec<u8> {
        self.all(field).last().unwrap_or_default().to_vec()
    }

    fn text(&self, field: u32) -> Result<&'a str, Malformed> {
        let invalid = |_| Malformed("string field contains invalid UTF-8");
        self.all(field)
            .try_fold("", |_, bytes| str::from_utf8(bytes).map_err(invalid))
    }

    fn name(&self, field: u32) -> Result<String, Malformed> {
        self.text(field).map(str::to_owned)
    }
}

impl<'a> AuthCall<'a> {
    /// Decodes a request; `None` if the method belongs to another service.
    pub fn decode(method: Method, message: &'a [u8]) -> Result<Option<AuthCall<'a>>, Status> {
        if !method.is_auth() {
            return Ok(None);
        }
        let call = pb::check(message).and_then(|()| read(method, &Request(Fields::of(message))));
        call.map_err(|error| DecodeError::Malformed(error).on(method))
    }

    /// Returns who may make the call.
    pub fn class(&self) -> Class<'a> {
        match self {
            AuthCall::Login { .. } | AuthCall::Query(Query::Status) => Class::Public,
            AuthCall::Query(Query::User(user)) => Class::RootOrUser(user),
            AuthCall::Query(Query::Role(role)) => Class::RootOrRole(role),
            AuthCall::Query(Query::Users | Query::Roles)
            | AuthCall::Change(..)
            | AuthCall::Invalid(_) => Class::Root,
        }
    }
}

fn read<'a>(method: Method, request: &Request<'a>) -> Result<Option<AuthCall<'a>>, Malformed> {
    let first = || request.name(1);
    let second = || request.name(2);
    let change = |change| AuthCall::Change(change, None);
    Ok(Some(match method {
        Method::Authenticate => AuthCall::Login {
            user: request.text(1)?,
            password: request.text(2)?.as_bytes(),
        },
        Method::AuthStatus => AuthCall::Query(Query::Status),
        Method::UserList => AuthCall::Query(Query::Users),
        Method::RoleList => AuthCall::Query(Query::Roles),
        Method::UserGet => AuthCall::Query(Query::User(request.text(1)?)),
        Method::RoleGet => AuthCall::Query(Query::Role(request.text(1)?)),
        Method::AuthEnable => change(Change::Enable),
        Method::AuthDisable => change(Change::Disable),
        Method::UserAdd => add_user(request)?,
        Method::UserChangePassword => {
            let user = first()?;
            let password = request.text(2)?;
            match decode_hash(password, request.text(3)?) {
                Ok(hash) => {
                    let password = (!password.is_empty()).then_some(password.as_bytes());
                    AuthCall::Change(Change::SetPassword { user, hash }, password)
                }
                Err(error) => AuthCall::Invalid(error),
            }
        }
        Method::UserDelete => change(Change::DeleteUser { user: first()? }),
        Method::UserGrantRole => change(Change::GrantRole {
            user: first()?,
            role: second()?,
        }),
        Method::UserRevokeRole => change(Change::RevokeRole {
            user: first()?,
            role: second()?,
        }),
        Method::RoleAdd => change(Change::AddRole { role: first()? }),
        Method::RoleDelete => change(Change::DeleteRole { role: first()? }),
        Method::RoleGrantPermission => grant(request)?,
        Method::RoleRevokePermission => {
            let key = request.bytes(2);
            let range_end = request.bytes(3);
            let permission = Permission {
                kind: 0,
                key,
                range_end,
            };
            change(Change::Revoke {
                role: first()?,
                permission,
            })
        }
        _ => return Ok(None),
    }))
}

fn add_user<'a>(request: &Request<'a>) -> Result<AuthCall<'a>, Malformed> {
    let user = request.name(1)?;
    let password = request.text(2)?;
    let hashed = request.text(4)?;
    let mut has_no_password = false;
    for options in request.all(3) {
        let mut fields = Fields::of(options);
        while let Some(field) = fields.field()? {
            if let (1, Value::Varint(flag)) = field {
                has_no_password = flag != 0;
            }
        }
    }
    Ok(match decode_hash(password, hashed) {
        _ if has_no_password => AuthCall::Change(Change::AddUser { user, hash: None }, None),
        Ok(hash) => {
            let password = hash.is_empty().then_some(password.as_bytes());
            AuthCall::Change(
                Change::AddUser {
                    user,
                    hash: Some(hash),
                },
                password,
            )
        }
        Err(error) => AuthCall::Invalid(error),
    })
}

/// Returns the hash that a request has in place of a password; empty if it has none.
fn decode_hash(password: &str, hashed: &str) -> Result<Vec<u8>, AuthError> {
    if !password.is_empty() || hashed.is_empty() {
        return Ok(Vec::new());
    }
    let hash = STANDARD.decode(hashed).ok();
    let hash = hash.and_then(|hash| hash_text::normalize(&hash));
    hash.map(String::into_bytes).ok_or(AuthError::InvalidHash)
}

fn grant<'a>(request: &Request<'a>) -> Result<AuthCall<'a>, Malformed> {
    let role = request.name(1)?;
    let mut given = None;
    for message in request.all(2) {
        pb::check(message)?;
        given.get_or_insert_with(Permission::default).merge(message);
    }
    Ok(match given {
        Some(permission) => AuthCall::Change(Change::Grant { role, permission }, None),
        None => AuthCall::Invalid(AuthError::PermissionNotGiven),
    })
}

impl Query<'_> {
    /// Returns the method that asks this question.
    pub fn method(self) -> Method {
        match self {
            Query::Status => Method::AuthStatus,
            Query::Users => Method::UserList,
            Query::Roles => Method::RoleList,
            Query::User(_) => Method::UserGet,
            Query::Role(_) => Method::RoleGet,
        }
    }

    /// Returns the message for that method.
    pub fn encode(self) -> Vec<u8> {
        let mut message = Vec::new();
        if let Query::User(name) | Query::Role(name) = self {
            pb::put_bytes(&mut message, 1, name.as_bytes());
        }
        message
    }

    /// Returns the response according to `tree`, whose summary is `state`, or why there is none.
    pub fn answer(
        self,
        (tree, state): (&impl TreeRead, AuthState),
        header: &Header,
    ) -> Result<Result<Vec<u8>, AuthError>, Error> {
        let mut fields = Vec::new();
        let mut names = Vec::new();
        match self {
            Query::Status => {
                pb::put_bool(&mut fields, 2, state.is_enabled);
                pb::put_u64(&mut fields, 3, state.revision);
            }
            Query::Users => names = User::names(tree)?,
            Query::Roles => names = Role::names(tree)?,
            Query::User(name) => match User::get(tree, name)? {
                Some(user) => names = user.roles,
                None => return Ok(Err(AuthError::UserNotFound)),
            },
            Query::Role(name) => match Role::get(tree, name)? {
                Some(_) if name == ROOT => {
                    let kind = Permission::READ_WRITE;
                    let range_end = vec![0];
                    Permission {
                        kind,
                        key: Vec::new(),
                        range_end,
                    }
                    .put(2, &mut fields);
                }
                Some(role) => role
                    .permissions
                    .iter()
                    .for_each(|of| of.put(2, &mut fields)),
                None => return Ok(Err(AuthError::RoleNotFound)),
            },
        }
        for name in names {
            pb::put_element(&mut fields, 2, name.as_bytes());
        }
        let mut response = Vec::new();
        put_response(&mut response, Some(header), |out| out.append(&mut fields));
        Ok(Ok(response))
    }
}

/// Appends the response to a login.
pub fn encode_token(header: &Header, token: &str, out: &mut Vec<u8>) {
    put_response(out, Some(header), |out| {
        pb::put_bytes(out, 2, token.as_bytes())
    });
}
