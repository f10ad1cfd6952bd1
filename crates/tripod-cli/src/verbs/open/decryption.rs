//! Decrypts a sealed file chunk by chunk, at once or after verifying all of it.

use std::hash::{BuildHasher, RandomState};
use std::io::{Read, Seek, SeekFrom};

use tripod::memory::MemoryManager;
use tripod::memory::sealed::{OpenError, Opener};

use crate::verbs::seal::FileError;
use crate::verbs::seal::progress::ByteProgress;

pub(super) struct Decryption<'a> {
    pub(super) opener: Opener,
    pub(super) memory: MemoryManager,
    /// The name of the input, for messages.
    pub(super) name: &'a str,
}

impl Decryption<'_> {
    /// Passes each chunk to `take`, before the end of the file and the signature are verified.
    pub(super) fn in_one_pass(
        &self,
        file: impl Read,
        mut progress: ByteProgress,
        mut take: impl FnMut(&[u8]) -> Result<(), FileError>,
    ) -> Result<(), FileError> {
        let refused = |error| self.refused(error);
        let mut reader = self.opener.reader(file, self.memory.root()).map_err(refused)?;
        while let Some(chunk) = reader.next_chunk().map_err(refused)? {
            take(chunk)?;
            progress.add(chunk.len());
        }
        match reader.into_inner().read(&mut [0]).map_err(|error| self.refused(error))? {
            0 => Ok(()),
            _ => Err(refused(OpenError::Trailing)),
        }
    }

    /// Verifies the whole file, and then reads it again to pass each chunk to `take`.
    ///
    /// The file can change in between, and whoever has the recipient's public key can make chunks
    /// that decrypt. So each chunk must have the hash that it had in the first pass. The key of the
    /// hashes is random, and they never leave this process.
    pub(super) fn after_verifying(
        &self,
        mut file: impl Read + Seek,
        progress: impl Fn() -> ByteProgress,
        mut take: impl FnMut(&[u8]) -> Result<(), FileError>,
    ) -> Result<(), FileError> {
        let start = file.stream_position().map_err(|error| self.refused(error))?;
        let key = RandomState::new();
        let mut hashes = Vec::new();
        self.in_one_pass(&mut file, progress(), |chunk| {
            hashes.push(key.hash_one(chunk));
            Ok(())
        })?;

        file.seek(SeekFrom::Start(start)).map_err(|error| self.refused(error))?;
        let changed = || FileError::Changed { name: self.name.to_owned() };
        let mut hashes = hashes.into_iter();
        self.in_one_pass(file, progress(), |chunk| {
            if hashes.next() == Some(key.hash_one(chunk)) { take(chunk) } else { Err(changed()) }
        })?;
        if hashes.next().is_some() { Err(changed()) } else { Ok(()) }
    }

    fn refused(&self, error: impl Into<OpenError>) -> FileError {
        FileError::Open { name: self.name.to_owned(), error: error.into() }
    }
}

#[cfg(test)]
mod tests {
    use std::io::{self, Cursor};

    use tripod::memory::sealed::{Identity, Sealer};

    use super::*;
    use crate::verbs::seal::memory;

    const CHUNK_BYTES: usize = 64 << 10;

    /// A file that has other contents when it is read again.
    struct Changing {
        now: Cursor<Vec<u8>>,
        later: Vec<u8>,
    }

    impl Read for Changing {
        fn read(&mut self, bytes: &mut [u8]) -> io::Result<usize> {
            self.now.read(bytes)
        }
    }

    impl Seek for Changing {
        fn seek(&mut self, position: SeekFrom) -> io::Result<u64> {
            if self.now.position() > 0 {
                self.now = Cursor::new(self.later.clone());
            }
            self.now.seek(position)
        }
    }

    #[test]
    fn only_verified_chunks_of_a_file_that_changes_are_passed_on() {
        let identity = Identity::generate().unwrap();
        let sealer = Sealer::new([identity.recipient()]).unwrap();
        let decryption =
            Decryption { opener: Opener::new([identity]), memory: memory().unwrap(), name: "file" };
        let plain = |chunks: &str| chunks.bytes().flat_map(|it| vec![it; CHUNK_BYTES]).collect();
        let sealed = |plain: Vec<u8>| sealer.export(&plain, decryption.memory.root()).unwrap();
        for (later, expected) in [("xb", ""), ("ax", "a"), ("a", "a"), ("abc", "ab")] {
            let now = Cursor::new(sealed(plain("ab")).to_vec());
            let file = Changing { now, later: sealed(plain(later)).to_vec() };
            let mut passed = Vec::new();
            let take = |chunk: &[u8]| {
                passed.extend_from_slice(chunk);
                Ok(())
            };
            let result = decryption.after_verifying(file, || ByteProgress::new(None), take);
            assert!(matches!(result, Err(FileError::Changed { .. })), "{later}: {result:?}");
            assert!(passed == plain(expected), "{later}: {} bytes", passed.len());
        }
    }
}
