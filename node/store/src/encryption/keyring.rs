//! The key file: one key per line in hex, the newest last, and perhaps the word `plaintext`.
//!
//! Whether unencrypted objects are accepted is decided here and not in the store, so that whoever can write to the store cannot allow them.

use std::fmt;
use std::fs::File;
use std::io::{self, Read, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

use ring::hmac;
use ring::rand::{SecureRandom, SystemRandom};
use serde::{Deserialize, Serialize};

const KEY_BYTES: usize = 32;
const PLAINTEXT: &str = "plaintext";
/// A larger file is refused. This has room for hundreds of keys.
const FILE_BYTES_MAX: usize = 64 << 10;

/// The name of a key: a fingerprint that does not reveal it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(into = "String", try_from = "String")]
pub struct KeyId(pub(super) [u8; 8]);

impl fmt::Display for KeyId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&hex::encode(self.0))
    }
}

impl From<KeyId> for String {
    fn from(id: KeyId) -> Self {
        id.to_string()
    }
}

impl TryFrom<String> for KeyId {
    type Error = hex::FromHexError;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        hex::FromHex::from_hex(text).map(Self)
    }
}

/// A key of the file. Each object's own key is derived from it.
#[derive(Clone, Debug)]
pub(super) struct Key {
    pub id: KeyId,
    pub secret: hmac::Key,
}

impl Key {
    fn new(bytes: &[u8; KEY_BYTES]) -> Self {
        let (secret, mut id) = (hmac::Key::new(hmac::HMAC_SHA256, bytes), [0; 8]);
        id.copy_from_slice(&hmac::sign(&secret, b"ringfleet key id").as_ref()[..8]);
        Self { id: KeyId(id), secret }
    }
}

/// What a key file says.
#[derive(Clone, Debug)]
pub struct Keyring {
    keys: Vec<Key>,
    allows_plaintext: bool,
}

impl PartialEq for Keyring {
    fn eq(&self, other: &Self) -> bool {
        self.allows_plaintext == other.allows_plaintext && self.ids() == other.ids()
    }
}

impl Keyring {
    /// That of a process without a key file.
    pub(super) const NONE: Self = Self { keys: Vec::new(), allows_plaintext: true };

    /// Reads a key file. Blocks.
    ///
    /// # Errors
    /// What is wrong with the file, without any of its content.
    pub(super) fn read(path: &Path) -> Result<Self, String> {
        let parsed = read_bounded(path).map_err(|error| error.to_string()).and_then(|bytes| Self::parse(&bytes));
        let usable = parsed.and_then(|it| if it.keys.is_empty() { Err("it has no key".to_owned()) } else { Ok(it) });
        usable.map_err(|reason| format!("cannot use the key file {}: {reason}", path.display()))
    }

    pub(crate) fn parse(bytes: &[u8]) -> Result<Self, String> {
        if bytes.contains(&0) {
            return Err("it is binary or UTF-16; expected UTF-8 text with keys in hex".to_owned());
        }
        let text = String::from_utf8_lossy(bytes).replace("\r\n", "\n");
        let mut keyring = Self { keys: Vec::new(), allows_plaintext: false };
        for (number, line) in (1..).zip(text.trim_start_matches('\u{feff}').split(['\n', '\r'])) {
            match line.split('#').next().unwrap_or_default().trim() {
                "" => {}
                PLAINTEXT => keyring.allows_plaintext = true,
                digits => {
                    let malformed = |_| format!("line {number} is neither 64 hex digits nor `{PLAINTEXT}`");
                    let key = Key::new(&hex::FromHex::from_hex(digits).map_err(malformed)?);
                    if keyring.key(key.id).is_some() {
                        return Err(format!("line {number} repeats key {}", key.id));
                    }
                    keyring.keys.push(key);
                }
            }
        }
        Ok(keyring)
    }

    /// Appends a random key to a file, which is created for its owner alone if it is new. Blocks.
    ///
    /// # Errors
    /// If the file cannot be written, or is something else than a key file.
    pub fn add_key(path: &Path, allow_plaintext: bool) -> io::Result<KeyId> {
        let mut file = File::options().append(true).create(true).mode(0o600).open(path)?;
        let before = read_bounded(path)?;
        let keyring = Self::parse(&before).map_err(io::Error::other)?;
        let bytes = random::<KEY_BYTES>().map_err(io::Error::other)?;
        let (id, mut text) = (Key::new(&bytes).id, String::new());
        if before.last().is_some_and(|&last| last != b'\n') {
            text.push('\n');
        }
        if allow_plaintext && !keyring.allows_plaintext {
            text += &format!("{PLAINTEXT}\n");
        }
        text += &format!("{} # key {id}\n", hex::encode(bytes));
        file.write_all(text.as_bytes())?;
        file.sync_all()?;
        // A key that a crash takes away takes the store with it.
        File::open(std::path::absolute(path)?.parent().unwrap_or(path))?.sync_all()?;
        Ok(id)
    }

    /// Its keys, the newest last.
    #[must_use]
    pub fn ids(&self) -> Vec<KeyId> {
        self.keys.iter().map(|key| key.id).collect()
    }

    /// Whether objects that are not encrypted may be read and written.
    #[must_use]
    pub fn allows_plaintext(&self) -> bool {
        self.allows_plaintext
    }

    pub(super) fn key(&self, id: KeyId) -> Option<&Key> {
        self.keys.iter().find(|key| key.id == id)
    }
}

fn read_bounded(path: &Path) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    File::open(path)?.take(FILE_BYTES_MAX as u64 + 1).read_to_end(&mut bytes)?;
    if bytes.len() > FILE_BYTES_MAX {
        return Err(io::Error::other(format!("it has more than {FILE_BYTES_MAX} bytes")));
    }
    Ok(bytes)
}

/// From the operating system, because the generator of an `Env` may be seeded.
pub(super) fn random<const N: usize>() -> Result<[u8; N], &'static str> {
    let mut bytes = [0; N];
    SystemRandom::new().fill(&mut bytes).map(|()| bytes).map_err(|_| "the system gives no random bytes")
}
