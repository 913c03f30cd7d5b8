//! Tokens as clients have them: `tg_<id>_<secret>`, both in base62.

use std::fmt;

/// Begins every credential of ours, so that one is known wherever it turns up.
const PREFIX: &str = "tg_";

const ALPHABET: &[u8; 62] = b"0123456789ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz";

/// Characters of an id. By chance, two of ten thousand tokens share one with a probability of 10⁻¹⁴.
const ID_CHARACTERS: usize = 12;

/// Characters of a secret: 190 bits.
const SECRET_CHARACTERS: usize = 32;

/// Characters that are taken of 128 random bits, so that none is likelier than another by more than 2⁻⁶⁰.
const CHARACTERS_AT_ONCE: usize = 11;

/// A token as it is sent with a request.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct Credential<'a> {
    /// Names the token. No secret.
    pub id: &'a str,
    secret: &'a str,
}

impl<'a> Credential<'a> {
    /// True if a text claims to be a credential of ours, valid or not.
    pub fn is_claimed(text: &str) -> bool {
        text.starts_with(PREFIX)
    }

    /// Takes a text apart; `None` if it cannot be a token.
    pub fn parse(text: &'a str) -> Option<Self> {
        let (id, secret) = text.strip_prefix(PREFIX)?.split_once('_')?;
        let is_base62 = |part: &str| part.bytes().all(|byte| byte.is_ascii_alphanumeric());
        let fits = id.len() == ID_CHARACTERS && secret.len() == SECRET_CHARACTERS;
        (fits && is_base62(id) && is_base62(secret)).then_some(Self { id, secret })
    }

    /// A new one, of random bits, as text.
    pub fn generate(mut bits: impl FnMut() -> u128) -> String {
        let (id, secret) = (base62(&mut bits, ID_CHARACTERS), base62(&mut bits, SECRET_CHARACTERS));
        format!("{PREFIX}{id}_{secret}")
    }
}

impl fmt::Debug for Credential<'_> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{PREFIX}{}_…", self.id)
    }
}

fn base62(bits: &mut impl FnMut() -> u128, characters: usize) -> String {
    let mut text = String::with_capacity(characters);
    while text.len() < characters {
        let mut rest = bits();
        for _ in 0..CHARACTERS_AT_ONCE.min(characters - text.len()) {
            text.push(char::from(ALPHABET[(rest % ALPHABET.len() as u128) as usize]));
            rest /= ALPHABET.len() as u128;
        }
    }
    text
}

/// The key of a cluster by which the secrets of its tokens are hashed: of another cluster, a token is unknown.
#[derive(Clone)]
pub struct TokenKey([u8; 32]);

impl TokenKey {
    /// Derives it from the cluster's secret.
    pub fn new(secret: &[u8; 32]) -> Self {
        Self(blake3::derive_key("tollgate 2026-12-23 hashes of tokens", secret))
    }

    /// A number that tells whether a text is the same as before, and nothing of it to whoever lacks the key.
    pub fn fingerprint(&self, text: &[u8]) -> u128 {
        let hash = blake3::keyed_hash(&self.0, text);
        u128::from_le_bytes(*hash.as_bytes().first_chunk().expect("a hash has 32 bytes"))
    }

    /// The hash by which a token is known. Comparing two takes the same time however much of them is equal.
    pub(crate) fn hash(&self, credential: &Credential<'_>) -> blake3::Hash {
        blake3::keyed_hash(&self.0, credential.secret.as_bytes())
    }
}

impl fmt::Debug for TokenKey {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("TokenKey(secret)")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn generated(seed: u128) -> String {
        let mut state = seed;
        Credential::generate(|| {
            state = state.wrapping_mul(0x2360_ed05_1fc6_5da4_4385_df64_9fcc_f645).wrapping_add(0x9e37_79b9_7f4a_7c15);
            state
        })
    }

    #[test]
    fn a_credential_is_read_as_it_was_made() {
        let text = generated(1);
        let credential = Credential::parse(&text).expect("it is one");
        assert_eq!(format!("tg_{}_{}", credential.id, credential.secret), text);
        assert_ne!(text, generated(2));
        assert!(!format!("{credential:?}").contains(credential.secret));
    }

    #[test]
    fn a_credential_that_is_cut_off_or_longer_is_none() {
        let text = generated(1);
        for end in 0..text.len() {
            assert_eq!(Credential::parse(&text[..end]), None, "after {end} characters");
        }
        for other in [format!("{text}0"), text.replace("tg_", "tk_"), format!("{}é", &text[..text.len() - 2])] {
            assert_eq!(Credential::parse(&other), None, "{other}");
        }
    }
}
