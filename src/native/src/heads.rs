//! Build an envelope's head in one call. The reference is `_head_in_python` in `client/crypto/heads.py`.

use curve25519_dalek::edwards::EdwardsPoint;
use curve25519_dalek::scalar::Scalar;
use pyo3::prelude::*;
use pyo3::pybacked::PyBackedBytes;
use sha2::{Digest, Sha256};

use crate::curve::{Point, scalar_of};
use crate::hashing::Hash;
use crate::{boxes, msgpack};

const ENVELOPE_VERSION: u64 = 1;
const HINT_BYTES: usize = 8;
const SINGLE_USE: [u8; 24] = [0; 24];

/// A public key's encoding and its validated point.
type PublicKey = (PyBackedBytes, Py<Point>);

/// The values that both wraps of a record are bound to.
struct Record<'a> {
    context: &'a [u8],
    data_key: &'a [u8],
    key_commitment: Hash,
    header_digest: Hash,
}

/// A wrapped data key whose proof is not finished yet.
struct Wrap<'a> {
    secret: Scalar,
    point: &'a [u8],
    sealed_key: Vec<u8>,
    statement: Hash,
    nonce: Scalar,
}

/// Return the encoded head, or None for unusual input. `client/crypto/heads.py` shows the arguments.
#[pyfunction]
#[pyo3(signature = (context, data_key, header, custodians, compartment, author, randomness, /))]
#[expect(clippy::too_many_arguments)]
pub fn seal_head(
    py: Python<'_>,
    context: &[u8],
    data_key: &[u8],
    header: &[u8],
    custodians: Vec<PublicKey>,
    compartment: PublicKey,
    author: [PyBackedBytes; 4],
    randomness: &[u8],
) -> Option<Vec<u8>> {
    let (secret_seed, randomness) = randomness.split_first_chunk::<64>()?;
    let (nonce_seeds, sender_secrets) = randomness.split_first_chunk::<64>()?;
    let [author_point, author_secret, author_ephemeral, author_shared] = &author;
    py.detach(|| {
        let header = sealed_header(context, data_key, header, &custodians, sender_secrets)?;
        let key_commitment = tagged("consilium/key-commitment/1", &[data_key, context]);
        let header_digest = tagged("consilium/anchor-part/1", &[&header]);
        let record = Record { context, data_key, key_commitment, header_digest };
        let secret = scalar_of(Scalar::from_bytes_mod_order_wide(secret_seed).as_bytes())?;
        let [ephemeral, shared] =
            EdwardsPoint::compress_batch(&[EdwardsPoint::mul_base(&secret), compartment.1.get().product(&secret)]);
        let wraps = [
            record.wrap(
                ("consilium/wrap-compartment/1", 1, &compartment.0),
                (secret, ephemeral.as_bytes(), shared.as_bytes()),
                &nonce_seeds[..32],
            )?,
            record.wrap(
                ("consilium/wrap-author/1", 2, author_point),
                (scalar_of(author_secret)?, author_ephemeral, author_shared),
                &nonce_seeds[32..],
            )?,
        ];
        let commitments =
            EdwardsPoint::compress_batch(&wraps.each_ref().map(|wrap| EdwardsPoint::mul_base(&wrap.nonce)));
        let mut head = Vec::with_capacity(2 * header.len());
        msgpack::array_header(&mut head, 5);
        msgpack::uint(&mut head, ENVELOPE_VERSION);
        head.extend_from_slice(&header);
        for (wrap, commitment) in wraps.iter().zip(commitments) {
            byte_strings(&mut head, &[wrap.point, &wrap.sealed_key, &wrap.proof(commitment.as_bytes())]);
        }
        msgpack::bin(&mut head, &key_commitment);
        Some(head)
    })
}

/// Return the encoded `SealedHeader`. Each custodian's sealed box takes its own 32 bytes of `sender_secrets`.
fn sealed_header(
    context: &[u8],
    data_key: &[u8],
    plaintext: &[u8],
    custodians: &[PublicKey],
    mut sender_secrets: &[u8],
) -> Option<Vec<u8>> {
    let mut points = Vec::with_capacity(2 * custodians.len());
    for (_, point) in custodians {
        let secret;
        (secret, sender_secrets) = sender_secrets.split_first_chunk::<32>()?;
        points.extend(point.get().key_exchange(*secret));
    }
    let header_key = tagged("consilium/header-key/1", &[data_key, context]);
    let mut header = Vec::with_capacity(2 * plaintext.len());
    msgpack::array_header(&mut header, 3);
    msgpack::array_header(&mut header, custodians.len());
    let exchanges = EdwardsPoint::to_montgomery_batch(&points);
    for ((public_key, _), [sender_key, shared_secret]) in custodians.iter().zip(exchanges.as_chunks().0) {
        let hint = tagged("consilium/header-hint/1", &[context, public_key]);
        byte_strings(
            &mut header,
            &[&hint[..HINT_BYTES], &boxes::sealed_box(sender_key, public_key, shared_secret, &header_key)],
        );
    }
    msgpack::bin(&mut header, &tagged("consilium/key-commitment/1", &[&header_key, context]));
    msgpack::bin(&mut header, &boxes::encrypt(&header_key, &SINGLE_USE, plaintext, context)?);
    Some(header)
}

impl Record<'_> {
    /// Wrap the data key to one recipient, and derive the statement and the nonce of its proof.
    fn wrap<'a>(
        &self,
        (tag, recipient_kind, recipient): (&str, u8, &[u8]),
        (secret, point, shared_secret): (Scalar, &'a [u8], &[u8]),
        nonce_seed: &[u8],
    ) -> Option<Wrap<'a>> {
        let wrapping_key = tagged(tag, &[shared_secret, point, recipient, self.context]);
        let sealed_key = boxes::encrypt(&wrapping_key, &SINGLE_USE, self.data_key, self.context)?;
        let statement = tagged(
            "consilium/wrap-statement/1",
            &[self.context, &[recipient_kind], recipient, &sealed_key, &self.key_commitment, &self.header_digest],
        );
        let nonce = hash_to_scalar("consilium/proof-nonce/1", [nonce_seed, secret.as_bytes(), &statement]);
        Some(Wrap { secret, point, sealed_key, statement, nonce: scalar_of(nonce.as_bytes())? })
    }
}

impl Wrap<'_> {
    /// Finish the Schnorr proof, whose commitment is `nonce · G`.
    fn proof(&self, commitment: &[u8]) -> Vec<u8> {
        let challenge = hash_to_scalar("consilium/proof-knowledge/1", [&self.statement, self.point, commitment]);
        [challenge.to_bytes(), (challenge * self.secret + self.nonce).to_bytes()].concat()
    }
}

fn tagged(tag: &str, parts: &[&[u8]]) -> Hash {
    let mut hasher = Sha256::new().chain_update([tag.len() as u8]).chain_update(tag).chain_update([0]);
    parts.iter().for_each(|part| hasher.update(part));
    hasher.finalize().into()
}

fn hash_to_scalar(tag: &str, [first, second, third]: [&[u8]; 3]) -> Scalar {
    let mut wide_digest = [0; 64];
    wide_digest[..32].copy_from_slice(&tagged(tag, &[&[0], first, second, third]));
    wide_digest[32..].copy_from_slice(&tagged(tag, &[&[1], first, second, third]));
    Scalar::from_bytes_mod_order_wide(&wide_digest)
}

fn byte_strings(out: &mut Vec<u8>, fields: &[&[u8]]) {
    msgpack::array_header(out, fields.len());
    fields.iter().for_each(|field| msgpack::bin(out, field));
}
