//! Buffers that are encrypted while they are not in use, and memory for keys.
//!
//! A [`Vault`] holds the keys, in pages that are hidden from the rest of the system. A
//! [`SealedPool`] uses them to seal buffers. A [`SealedBuffer`] is ciphertext in ordinary pooled
//! memory, so a dump, a swap file or a stray pointer reveals nothing. [`open`](SealedBuffer::open)
//! decrypts it into secret pages while it is in use. [`shred`](SealedBuffer::shred) wipes the key,
//! after which no copy of the ciphertext can be decrypted.
//!
//! Data that leaves the process goes into an envelope, which a [`Sealer`] creates and an [`Opener`]
//! opens.
//!
//! ```
//! # use tripod_memory::MemoryManager;
//! use tripod_memory::sealed::Vault;
//!
//! let memory = MemoryManager::builder().budget_bytes(64 << 20).build()?;
//! let vault = Vault::builder(memory.root()).build()?;
//! let tokens = vault.pool(memory.root());
//!
//! let token = tokens.write(32, |bytes| bytes.copy_from_slice(b"a bearer token of 32 characters."))?;
//! assert!(token.open()?.starts_with(b"a bearer"));
//! token.shred();
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
//!
//! # Guarantees
//! - Each buffer has a random key of 256 bits, which resists quantum computers. No keys are
//!   exchanged within a process, so a post-quantum key exchange would add nothing.
//! - A nonce is never used twice with the same key: not by another thread, and not by a forked
//!   child.
//! - A ciphertext is valid only where it was written: not in another buffer or pool, and not with
//!   another length.
//! - [`Vault::posture`] reports how the pages are protected, and everything that the system
//!   refused.
//!
//! # Limits
//! Code in this process, or injected with `ptrace`, can do everything that the process can,
//! including opening buffers. Data that was in an ordinary buffer before it was sealed may already
//! have been swapped out or dumped; [`SealedPool::write`] avoids that. A guard that is leaked with
//! [`mem::forget`](std::mem::forget) keeps its contents until the process ends. Lengths and access
//! times of buffers are visible, and so is everything that a program copies out of an open buffer.
//! The system's limit on locked memory covers the keys and open buffers of all vaults together.
//! Direct I/O from an open buffer fails, but an ordinary `write` works.
//!
//! # Threats
//! "Yes" means that the data is protected, provided that the system has `memfd_secret`. With locked
//! pages instead, the threats marked † reach keys and open buffers. On macOS and Windows, core
//! dumps reach them too; [`Vault::posture`] reports both.
//!
//! | threat | sealed | open | protection |
//! |---|---|---|---|
//! | core dump, crash reporter | yes | yes | pages with keys and open contents are in no dump |
//! | swap | yes | yes | those pages are never swapped; ciphertext may be |
//! | hibernation image † | yes | yes | the kernel does not hibernate while secret memory exists |
//! | `/proc/PID/mem`, even by root † | yes | yes | the kernel itself has no mapping of those pages |
//! | forked child | yes | yes | it does not get those pages |
//! | reuse of memory that was not wiped | yes | yes | keys and contents are wiped; ciphertext may stay |
//! | over-read in this process (Heartbleed) | yes | partly | guard pages, and a short time open |
//! | copy of the ciphertext, kept until after `shred` | yes | | the random key is gone, unless buffers share it |
//! | swapped, replayed or cut ciphertext | yes | | bound to pool, buffer, sealing and length |
//! | cold boot, DMA, Rowhammer | partly | no | memory encryption by the processor |
//! | timing | partly | partly | AES instructions, or constant-time code |
//! | virtual machine snapshot resumed twice | no | no | both have the same keys and nonces |
//! | debugger, injected code, code in the process, hostile kernel | no | no | none |

pub use self::buffer::{AccessError, Opened, SealedBuffer, Shredded};
pub use self::cipher::Suite;
pub use self::envelope::{EnvelopeReader, EnvelopeWriter, OpenError, Opener, SealError, Sealer};
pub use self::keys::{
    CryptoError, Identity, KdfParams, Key, KeyFileError, KeyId, Keyring, Password, PasswordError,
    Recipient, Signer, TextError, Verifier,
};
pub use self::pool::{SealedPool, SealedPoolError};
pub use self::secret::{PageProtection, SecretError};
pub use self::vault::{Posture, Vault, VaultBuilder, VaultError, VaultStats};
pub use self::windows::RoomError;

mod buffer;
mod cipher;
mod envelope;
mod keys;
mod meter;
mod pool;
#[allow(dead_code, reason = "only envelopes use single secrets")]
mod secret;
mod table;
#[cfg(test)]
mod tests;
mod vault;
mod windows;
