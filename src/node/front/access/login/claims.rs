//! What goes into a token of any kind, and what comes out of it.

/// What a valid token says.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Claims {
    /// The user's name.
    pub user: String,
    /// The revision of the auth store at the login.
    pub revision: u64,
    /// When the token becomes valid, in milliseconds since 1970.
    pub begins_ms: u64,
    /// When the token expires, in milliseconds since 1970.
    pub expires_ms: u64,
    /// For how many milliseconds each use keeps the token valid; 0 if use does not extend it.
    pub renewal_ms: u64,
    /// Whether keys may be used with the token only until the auth store changes, as with etcd's JWT.
    pub is_tied_to_revision: bool,
}

/// A login that is to get a token.
pub struct Login {
    /// The user's name.
    pub user: String,
    /// The revision of the auth store from which the user's password was read.
    pub revision: u64,
    /// The time, in milliseconds since 1970.
    pub unix_ms: u64,
    /// The cluster's key, if the kind of tokens needs one.
    pub key: Vec<u8>,
    /// Makes the tokens of simultaneous logins differ.
    pub nonce: u64,
}
