//! The methods with which tokens are signed, and their keys in the formats that etcd reads.

use aws_lc_rs::signature::{
    ECDSA_P256_SHA256_FIXED, ECDSA_P256_SHA256_FIXED_SIGNING, ECDSA_P384_SHA384_FIXED,
    ECDSA_P384_SHA384_FIXED_SIGNING, ED25519, EcdsaKeyPair, Ed25519KeyPair, KeyPair as _,
    ParsedPublicKey, RSA_PKCS1_2048_8192_SHA256, RsaKeyPair, VerificationAlgorithm,
};
use jsonwebtoken::{Algorithm, DecodingKey, EncodingKey};
use quoin_protocol::pem::{self, Block};
use x509_parser::der_parser::parse_der;
use x509_parser::oid_registry::OID_SIG_ED25519;
use x509_parser::prelude::{FromDer as _, Pem, SubjectPublicKeyInfo};
use x509_parser::public_key::RSAPublicKey;

/// The sizes of an RSA modulus with which signatures are verified.
const RSA_BYTES: std::ops::RangeInclusive<usize> = 256..=1_024;

/// The kind of key that a method needs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum KeyKind {
    Secret,
    Rsa,
    P256,
    P384,
    Ed25519,
}

/// A method of signing, as `sign-method` names it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SignMethod(&'static str, Algorithm, KeyKind);

impl SignMethod {
    /// All supported methods.
    pub const ALL: [SignMethod; 12] = [
        SignMethod("RS256", Algorithm::RS256, KeyKind::Rsa),
        SignMethod("RS384", Algorithm::RS384, KeyKind::Rsa),
        SignMethod("RS512", Algorithm::RS512, KeyKind::Rsa),
        SignMethod("PS256", Algorithm::PS256, KeyKind::Rsa),
        SignMethod("PS384", Algorithm::PS384, KeyKind::Rsa),
        SignMethod("PS512", Algorithm::PS512, KeyKind::Rsa),
        SignMethod("ES256", Algorithm::ES256, KeyKind::P256),
        SignMethod("ES384", Algorithm::ES384, KeyKind::P384),
        SignMethod("EdDSA", Algorithm::EdDSA, KeyKind::Ed25519),
        SignMethod("HS256", Algorithm::HS256, KeyKind::Secret),
        SignMethod("HS384", Algorithm::HS384, KeyKind::Secret),
        SignMethod("HS512", Algorithm::HS512, KeyKind::Secret),
    ];

    /// Returns the method with this name.
    pub fn find(name: &str) -> Option<SignMethod> {
        Self::ALL.into_iter().find(|method| method.0 == name)
    }

    /// Returns the name, which the header of a token contains, too.
    pub fn name(self) -> &'static str {
        self.0
    }

    /// Returns whether one secret both signs and verifies.
    pub fn is_symmetric(self) -> bool {
        self.2 == KeyKind::Secret
    }

    pub(super) fn algorithm(self) -> Algorithm {
        self.1
    }

    /// Describes the key that the method needs.
    fn key(self) -> &'static str {
        match self.2 {
            KeyKind::Secret => "a secret",
            KeyKind::Rsa => "an RSA key of 2048 to 8192 bits",
            KeyKind::P256 => "an ECDSA key on the curve P-256",
            KeyKind::P384 => "an ECDSA key on the curve P-384",
            KeyKind::Ed25519 => "an Ed25519 key",
        }
    }
}

/// Why keys cannot be used. A text continues a sentence whose subject is the file, and quotes nothing
/// from that file.
#[derive(Debug, PartialEq, Eq)]
pub enum KeyError {
    /// The method needs a key that was not given.
    Missing,
    /// The file of the private key is unusable.
    Private(String),
    /// The file of the public key is unusable.
    Public(String),
    /// The two keys are no pair.
    Mismatch,
}

/// The keys of a method.
pub(super) struct Keys {
    pub signing: Option<EncodingKey>,
    pub verifying: DecodingKey,
}

impl Keys {
    /// Reads the contents of the files.
    pub fn read(
        method: SignMethod,
        private: Option<&[u8]>,
        public: Option<&[u8]>,
    ) -> Result<Keys, KeyError> {
        let verifying = match method.2 {
            KeyKind::Secret => return Keys::of_secret(private.ok_or(KeyError::Missing)?),
            KeyKind::Rsa => DecodingKey::from_rsa_der,
            KeyKind::P256 | KeyKind::P384 => DecodingKey::from_ec_der,
            KeyKind::Ed25519 => DecodingKey::from_ed_der,
        };
        let private = private.map(|file| read_file(method, file, "private", private_key));
        let (signing, derived) = private.transpose().map_err(KeyError::Private)?.unzip();
        let public = public.map(|file| read_file(method, file, "public", public_key));
        let public = match (derived, public.transpose().map_err(KeyError::Public)?) {
            (Some(derived), Some(given)) if derived != given => return Err(KeyError::Mismatch),
            (derived, given) => derived.or(given).ok_or(KeyError::Missing)?,
        };
        let verifying = verifying(&public);
        Ok(Keys { signing, verifying })
    }

    /// As in etcd, every byte of the file belongs to the secret, even a final line break.
    fn of_secret(secret: &[u8]) -> Result<Keys, KeyError> {
        let empty = |_| KeyError::Private("is empty".to_owned());
        Ok(Keys {
            signing: Some(EncodingKey::from_secret(secret).map_err(empty)?),
            verifying: DecodingKey::from_secret(secret).map_err(empty)?,
        })
    }
}

/// Returns the first PEM block that `decode` accepts. As in etcd, the label of a block does not matter.
fn read_file<K>(
    method: SignMethod,
    file: &[u8],
    half: &str,
    decode: fn(KeyKind, &[u8]) -> Option<K>,
) -> Result<K, String> {
    let found = pem::blocks(file);
    let found = found.map_err(|damage| format!("is not PEM, or is damaged: {damage}"))?;
    let text: Vec<u8> = found.iter().flat_map(Block::text).collect();
    let blocks: Vec<Pem> = Pem::iter_from_buffer(&text).map_while(Result::ok).collect();
    let key = blocks
        .iter()
        .find_map(|block| decode(method.2, &block.contents));
    key.ok_or_else(|| {
        if String::from_utf8_lossy(file).contains("ENCRYPTED") {
            "contains a key with a password: remove the password with 'openssl pkey'".to_owned()
        } else if blocks.is_empty() || blocks.len() < found.len() {
            "is not PEM, or is damaged: it needs a whole block from -----BEGIN to -----END"
                .to_owned()
        } else {
            let name = method.name();
            let key = method.key();
            format!("contains no {half} key for {name}, which needs {key}")
        }
    })
}

/// Decodes PKCS #8, or the older format of this kind of key. Also returns the public key.
fn private_key(kind: KeyKind, der: &[u8]) -> Option<(EncodingKey, Vec<u8>)> {
    let curve = match kind {
        KeyKind::Secret => return None,
        KeyKind::Rsa => {
            // The library needs PKCS #1, which is the third field of PKCS #8.
            let der = match RsaKeyPair::from_pkcs8(der) {
                Ok(_) => parse_der(der)
                    .ok()?
                    .1
                    .as_sequence()
                    .ok()?
                    .get(2)?
                    .as_slice()
                    .ok()?,
                Err(_) => der,
            };
            let public = RsaKeyPair::from_der(der)
                .ok()?
                .public_key()
                .as_ref()
                .to_vec();
            return Some((EncodingKey::from_rsa_der(der), public));
        }
        KeyKind::Ed25519 => {
            let pair = Ed25519KeyPair::from_pkcs8(der).ok()?;
            let key = EncodingKey::from_ed_der(pair.to_pkcs8().ok()?.as_ref());
            return Some((key, pair.public_key().as_ref().to_vec()));
        }
        KeyKind::P256 => &ECDSA_P256_SHA256_FIXED_SIGNING,
        KeyKind::P384 => &ECDSA_P384_SHA384_FIXED_SIGNING,
    };
    let pair = EcdsaKeyPair::from_private_key_der(curve, der).ok()?;
    let key = EncodingKey::from_ec_der(pair.to_pkcs8v1().ok()?.as_ref());
    Some((key, pair.public_key().as_ref().to_vec()))
}

/// Decodes a public key as X.509 has it, alone or in a certificate; for RSA also PKCS #1.
fn public_key(kind: KeyKind, der: &[u8]) -> Option<Vec<u8>> {
    let info = match x509_parser::parse_x509_certificate(der) {
        Ok((_, certificate)) => Some(certificate.tbs_certificate.subject_pki),
        Err(_) => SubjectPublicKeyInfo::from_der(der)
            .ok()
            .map(|(_, info)| info),
    };
    let key = info
        .as_ref()
        .map_or(der, |info| &info.subject_public_key.data);
    let algorithm: &'static dyn VerificationAlgorithm = match (kind, &info) {
        (KeyKind::Rsa, _) if is_usable_rsa(key) => &RSA_PKCS1_2048_8192_SHA256,
        (KeyKind::P256, Some(_)) => &ECDSA_P256_SHA256_FIXED,
        (KeyKind::P384, Some(_)) => &ECDSA_P384_SHA384_FIXED,
        (KeyKind::Ed25519, Some(info)) if info.algorithm.algorithm == OID_SIG_ED25519 => &ED25519,
        _ => return None,
    };
    ParsedPublicKey::new(algorithm, key)
        .is_ok()
        .then(|| key.to_vec())
}

/// Returns whether the modulus of an RSA key has one of the sizes in [`RSA_BYTES`]. Without this check, the server
/// would start with a key of another size, and then refuse every token.
fn is_usable_rsa(der: &[u8]) -> bool {
    RSAPublicKey::from_der(der).is_ok_and(|(_, key)| {
        RSA_BYTES.contains(&key.modulus.iter().skip_while(|byte| **byte == 0).count())
    })
}
