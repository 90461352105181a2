//! The wire and disk formats of release d847c48, frozen. Internal to Ringfleet.
//!
//! That release wrote rkyv archives, which can only be read with the exact types that wrote them. This crate keeps those types and
//! transcodes between their archives and CBOR. CBOR carries field names, so today's types need no conversion code: a field that the release
//! lacks takes its default when reading and is dropped when writing.

use rkyv::rancor::{Error, Source};
use rkyv::util::AlignedVec;
use serde::de::value::StrDeserializer;
use serde::{Deserialize, Deserializer};

macro_rules! frozen {
    ($($item:item)*) => {
        $(
            #[derive(rkyv::Archive, rkyv::Serialize, rkyv::Deserialize, serde::Serialize, serde::Deserialize)]
            $item
        )*
    };
}

#[allow(missing_docs, reason = "the types of the same names in ringfleet-control are documented")]
pub mod control;
mod stored;

macro_rules! roots {
    ($($module:ident::$name:ident),*) => {
        /// The type at the root of an archive.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum Root {
            $(#[doc = concat!("`", stringify!($name), "`")] $name,)*
        }

        /// Transcodes an archive to CBOR.
        ///
        /// # Errors
        /// If `archive` is not a valid archive of `root`.
        pub fn to_cbor(root: Root, archive: &[u8]) -> Result<Vec<u8>, Error> {
            let mut aligned: AlignedVec = AlignedVec::with_capacity(archive.len());
            aligned.extend_from_slice(archive);
            let mut cbor = Vec::new();
            match root {
                $(Root::$name => ciborium::into_writer(&rkyv::from_bytes::<$module::$name, Error>(&aligned)?, &mut cbor),)*
            }
            .map_err(Error::new)?;
            Ok(cbor)
        }

        /// Transcodes CBOR to an archive, dropping the fields that the release does not have.
        ///
        /// # Errors
        /// If the value contains an enum variant that the release does not have.
        pub fn from_cbor(root: Root, cbor: &[u8]) -> Result<Vec<u8>, Error> {
            match root {
                $(Root::$name => rkyv::to_bytes(&ciborium::from_reader::<$module::$name, _>(cbor).map_err(Error::new)?),)*
            }
            .map(AlignedVec::into_vec)
        }
    };
}

roots!(
    control::NodeRequest,
    control::NodeReply,
    control::AdminRequest,
    control::AdminReply,
    stored::Command,
    stored::CommandBody,
    stored::ClusterState
);

/// Reads a unit variant by name. An unknown name gives `fallback`.
///
/// # Errors
/// If the input is not a string.
pub fn variant_or<'de, D: Deserializer<'de>, T: Deserialize<'de>>(deserializer: D, fallback: T) -> Result<T, D::Error> {
    let name = String::deserialize(deserializer)?;
    Ok(T::deserialize(StrDeserializer::<D::Error>::new(&name)).unwrap_or(fallback))
}
