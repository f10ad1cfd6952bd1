use std::assert_matches;

use fastrand::Rng;

use super::chunks::LENGTH_BYTES;
use super::*;
use crate::MemoryManager;

/// The parameters of the checks on one envelope.
struct Case {
    memory: MemoryManager,
    opener: Opener,
    plaintext: Vec<u8>,
    envelope: Vec<u8>,
}

const CHUNK: usize = 1 << 16;

impl Case {
    fn new(len: usize, signer: Option<&Signer>) -> Self {
        let memory = MemoryManager::builder().build().unwrap();
        let identity = Identity::generate().unwrap();
        let mut sealer = Sealer::new([identity.recipient()]).unwrap();
        if let Some(signer) = signer {
            sealer = sealer.signed_by(signer);
        }
        let plaintext: Vec<u8> = (0..len).map(|index| (index * 31 + index / 251) as u8).collect();
        let envelope = sealer.export(&plaintext, memory.root()).unwrap().to_vec();
        Self { memory, opener: Opener::new([identity]), plaintext, envelope }
    }

    /// Opens it as a buffer and as a stream. The results must agree, except for the order of the
    /// checks.
    fn open(&self, envelope: &[u8]) -> Result<Vec<u8>, OpenError> {
        let imported = self.opener.import(envelope, self.memory.root());
        let streamed = self.stream(envelope);
        let complaints = [imported.as_ref().err(), streamed.as_ref().err()];
        assert_eq!(complaints[0].is_some(), complaints[1].is_some(), "{complaints:?}");
        if let (Ok(imported), Ok(streamed)) = (&imported, &streamed) {
            assert_eq!(&imported[..], streamed);
        }
        imported.map(|imported| imported.to_vec())
    }

    /// Opens it in one of the two ways, which must fail. Only one, because unoptimised C code is
    /// slow.
    fn refuse(&self, envelope: &[u8], turn: usize) -> OpenError {
        let opened = match turn % 2 {
            0 => self.stream(envelope).map(drop),
            _ => self.opener.import(envelope, self.memory.root()).map(drop),
        };
        opened.expect_err(&format!("number {turn} of an envelope of {} bytes", envelope.len()))
    }

    /// All data before an error must be the start of the plaintext.
    fn stream(&self, envelope: &[u8]) -> Result<Vec<u8>, OpenError> {
        let mut opened = Vec::new();
        let mut reader = self.opener.reader(envelope, self.memory.root())?;
        loop {
            match reader.next_chunk() {
                Ok(Some(bytes)) => opened.extend_from_slice(bytes),
                Ok(None) => break,
                Err(error) => {
                    assert!(self.plaintext.starts_with(&opened) && opened != self.plaintext);
                    assert!(reader.next_chunk().is_err(), "the writer does not recover");
                    return Err(error);
                }
            }
        }
        if reader.into_inner().is_empty() { Ok(opened) } else { Err(OpenError::Trailing) }
    }
}

#[test]
fn every_length_round_trips() {
    for len in [0, 1, 15, 16, CHUNK - 1, CHUNK, CHUNK + 1, 2 * CHUNK, 3 * CHUNK + 5] {
        let case = Case::new(len, None);
        assert_eq!(case.open(&case.envelope).unwrap(), case.plaintext, "{len}");
    }
}

#[test]
fn a_writer_and_an_export_create_equal_envelopes() {
    let memory = MemoryManager::builder().build().unwrap();
    let identity = Identity::generate().unwrap();
    let signer = Signer::generate().unwrap();
    let sealer = Sealer::new([identity.recipient()]).unwrap().signed_by(&signer);
    let opener = Opener::new([identity]).expecting(signer.verifier());
    let mut random = Rng::with_seed(0xe5);
    for len in [0, 1, CHUNK - 1, CHUNK, CHUNK + 1, 2 * CHUNK, 200_001] {
        let plaintext = vec![len as u8; len];
        let mut writer = sealer.writer(Vec::new(), memory.root()).unwrap();
        let mut rest = &plaintext[..];
        while !rest.is_empty() {
            let piece = rest.len().min(1 + random.u64(..70_000) as usize);
            writer.write_all(rest.split_off(..piece).unwrap()).unwrap();
        }
        let envelope = writer.finish().unwrap();
        assert_eq!(envelope.len(), sealer.export(&plaintext, memory.root()).unwrap().len());
        let imported = opener.import(&envelope, memory.root()).unwrap();
        assert_eq!(&imported[..], plaintext);
    }
}

/// A disk that is full at the third write, and then has room again.
struct FullOnce(u32);

impl Write for FullOnce {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0 += 1;
        if self.0 == 3 { Err(io::ErrorKind::StorageFull.into()) } else { Ok(bytes.len()) }
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[test]
fn a_failed_writer_refuses_more_data() {
    let memory = MemoryManager::builder().build().unwrap();
    let sealer = Sealer::new([Identity::generate().unwrap().recipient()]).unwrap();
    for is_written_on in [false, true] {
        let mut writer = sealer.writer(FullOnce(0), memory.root()).unwrap();
        let refused = writer.write_all(&[7; CHUNK + 1]).unwrap_err();
        assert_eq!(refused.kind(), io::ErrorKind::StorageFull);
        if is_written_on {
            assert!(writer.write_all(b"and more").is_err());
        }
        let refused = writer.finish().map(drop).unwrap_err();
        assert!(
            refused.to_string().contains("incomplete after an earlier write error"),
            "{refused}"
        );
    }
}

#[test]
#[ignore = "slow"]
fn no_byte_of_an_envelope_can_be_changed() {
    let signer = Signer::generate().unwrap();
    for signer in [None, Some(&signer)] {
        let case = Case::new(100, signer);
        // The wrapped keys are the same with and without a signature.
        let wrapped = if signer.is_some() { 56..1224 } else { 0..0 };
        for at in (0..case.envelope.len()).filter(|at| !wrapped.contains(at)) {
            let mut changed = case.envelope.clone();
            changed[at] ^= 1 << (at % 8);
            case.refuse(&changed, at);
        }
    }
}

#[test]
fn no_byte_around_the_edges_of_chunks_can_be_changed() {
    let case = Case::new(2 * CHUNK + 9, None);
    let body = case.envelope.len() - (2 * CHUNK + 9 + 3 * FRAME_BYTES);
    for chunk in 0..3 {
        let start = body + chunk * (CHUNK + FRAME_BYTES);
        for at in start - 17..(start + 12).min(case.envelope.len()) {
            let mut changed = case.envelope.clone();
            changed[at] ^= 0x80;
            let complaint = case.open(&changed).unwrap_err();
            let expected = if at < start { chunk.checked_sub(1) } else { Some(chunk) };
            match expected {
                None => assert!(matches!(complaint, OpenError::Header), "{complaint:?}"),
                // The last length exceeds the available data.
                Some(2) if (start..start + LENGTH_BYTES).contains(&at) => {}
                Some(expected) => assert!(
                    matches!(complaint, OpenError::Damaged { chunk } if chunk as usize == expected),
                    "byte {at}: {complaint:?}, not {expected}"
                ),
            }
        }
    }
}

#[test]
fn nothing_can_be_cut_off_or_added() {
    let signer = Signer::generate().unwrap();
    for signer in [None, Some(&signer)] {
        let case = Case::new(100, signer);
        for len in 0..case.envelope.len() {
            let complaint = case.refuse(&case.envelope[..len], len);
            let is_right = matches!(complaint, OpenError::Truncated | OpenError::NoEnvelope);
            assert!(is_right, "{len} bytes: {complaint:?}");
        }
        let longer = [&case.envelope[..], b"\0"].concat();
        assert_matches!(case.open(&longer), Err(OpenError::Trailing));
    }
    // At the boundaries of chunks, only the flag of the last chunk detects truncation.
    let case = Case::new(3 * CHUNK, None);
    for chunk in 1..3 {
        let len = case.envelope.len() - chunk * (CHUNK + FRAME_BYTES);
        assert_matches!(case.open(&case.envelope[..len]), Err(OpenError::Truncated));
        let mut marked = case.envelope[..len].to_vec();
        let last = len - (CHUNK + FRAME_BYTES);
        marked[last + LENGTH_BYTES - 1] |= 0x80;
        assert_matches!(case.open(&marked), Err(OpenError::Damaged { .. }));
    }
}

#[test]
fn chunks_cannot_be_moved() {
    let case = Case::new(4 * CHUNK, None);
    let frame = CHUNK + FRAME_BYTES;
    let (header, body) = case.envelope.split_at(case.envelope.len() - 4 * frame);
    let frames: Vec<&[u8]> = body.chunks(frame).collect();
    let orders: [&[usize]; 7] =
        [&[1, 0, 2, 3], &[0, 2, 1, 3], &[0, 0, 1, 2, 3], &[0, 1, 3], &[1, 2, 3], &[3], &[0, 1, 2]];
    for order in orders {
        let body = order.iter().map(|&index| frames[index]);
        let moved: Vec<u8> = std::iter::once(header).chain(body).flatten().copied().collect();
        assert!(case.open(&moved).is_err(), "{order:?}");
    }
}

#[test]
fn parts_of_two_envelopes_cannot_be_combined() {
    let memory = MemoryManager::builder().build().unwrap();
    let ours = Identity::generate().unwrap();
    let theirs = Identity::generate().unwrap();
    let sealer = Sealer::new([ours.recipient()]).unwrap();
    let one = sealer.export(&[1; 200], memory.root()).unwrap();
    let two = sealer.export(&[2; 200], memory.root()).unwrap();
    let other =
        Sealer::new([theirs.recipient()]).unwrap().export(&[3; 200], memory.root()).unwrap();
    let opener = Opener::new([ours]);
    let end = one.len() - (200 + FRAME_BYTES);
    for (header, body) in [(&one, &two), (&two, &one), (&one, &other)] {
        let mixed = [&header[..end], &body[end..]].concat();
        let complaint = opener.import(&mixed, memory.root()).unwrap_err();
        assert_matches!(complaint, OpenError::Damaged { chunk: 0 });
    }
    let complaint = opener.import(&other, memory.root()).unwrap_err();
    assert_matches!(complaint, OpenError::NoKey { .. });
    // The envelope of another signer with the public key of the expected one.
    let mut renamed = other.to_vec();
    renamed[48..56].copy_from_slice(&one[48..56]);
    let complaint = opener.import(&renamed, memory.root()).unwrap_err();
    assert_matches!(complaint, OpenError::Header);
}

#[test]
fn a_signature_cannot_be_taken_off_or_replaced() {
    let signer = Signer::generate().unwrap();
    let case = Case::new(100, Some(&signer));
    let other = Signer::generate().unwrap();
    let mut replaced = case.envelope.clone();
    let (signed, signature) = replaced.split_at_mut(case.envelope.len() - SIGNATURE_BYTES);
    signature.copy_from_slice(&Transcript::of(signed).sign(&other).unwrap());
    assert_matches!(case.open(&replaced), Err(OpenError::Signature));

    let mut unsigned = case.envelope[..case.envelope.len() - SIGNATURE_BYTES].to_vec();
    assert_matches!(case.open(&unsigned), Err(OpenError::Truncated));
    unsigned[12] = 0;
    assert!(case.open(&unsigned).is_err());

    let expecting = case.opener.clone().expecting(other.verifier());
    let complaint = expecting.import(&case.envelope, case.memory.root()).unwrap_err();
    assert_matches!(complaint, OpenError::Signer { signer: Some(found) } if found == signer.verifier());
}

/// With such a point, the X25519 secret would be predictable.
#[test]
fn a_point_of_small_order_is_damage() {
    let mut case = Case::new(1, None);
    let x25519 = 48 + 8 + 1088;
    case.envelope[x25519..x25519 + 32].fill(0);
    assert_matches!(case.open(&case.envelope), Err(OpenError::Header));
}

#[test]
fn newer_formats_are_reported() {
    let case = Case::new(1, None);
    let complaint = |at: usize, value: u8| {
        let mut newer = case.envelope.clone();
        newer[at] = value;
        case.open(&newer).unwrap_err().to_string()
    };
    assert_eq!(complaint(8, 2), "the envelope has version 2; only 1 is supported");
    assert_eq!(complaint(10, 9), "the envelope uses the unknown key encapsulation 9");
    assert_eq!(complaint(11, 3), "the envelope uses the unknown cipher 3");
    assert_eq!(complaint(12, 2), "the envelope uses the unknown signature 2");
}

#[test]
fn each_of_many_recipients_opens_it() {
    let memory = MemoryManager::builder().build().unwrap();
    let identities: Vec<Identity> =
        (0..Sealer::RECIPIENTS_MAX).map(|_| Identity::generate().unwrap()).collect();
    let sealer = Sealer::new(identities.iter().map(Identity::recipient)).unwrap();
    let envelope = sealer.export(b"for all", memory.root()).unwrap();
    for identity in identities {
        let imported = Opener::new([identity]).import(&envelope, memory.root()).unwrap();
        assert_eq!(&imported[..], b"for all");
    }
}

#[test]
fn failures_leave_no_plaintext_in_the_pool() {
    let mut case = Case::new(3 * CHUNK, None);
    // The marker cannot appear by chance, since it was encrypted separately.
    let last = case.envelope.len() - 1;
    case.envelope[last] ^= 1;
    assert!(case.opener.import(&case.envelope, case.memory.root()).is_err());
    let again = case.memory.acquire_unwiped(3 * CHUNK).unwrap();
    assert!(
        again.iter().all(|&byte| byte == 0),
        "the buffer that comes back is the one that failed"
    );
}

#[test]
fn no_two_envelopes_are_alike() {
    let memory = MemoryManager::builder().build().unwrap();
    let sealer = Sealer::new([Identity::generate().unwrap().recipient()]).unwrap();
    let one = sealer.export(&[0; 4096], memory.root()).unwrap();
    let two = sealer.export(&[0; 4096], memory.root()).unwrap();
    let body = one.len() - 4096 - 16;
    let mut blocks: Vec<&[u8]> = one[body..].chunks(16).chain(two[body..].chunks(16)).collect();
    let count = blocks.len();
    blocks.sort_unstable();
    blocks.dedup();
    assert_eq!(blocks.len(), count, "a cipher that repeats itself shows what is in it");
}
