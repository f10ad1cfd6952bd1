//! Looks for a text in the output of a service, which shows that the service is ready.

use tokio::sync::oneshot;
use tripod_runner::command::Stream;

#[derive(Debug)]
pub(crate) struct Lookout {
    text: Vec<u8>,
    /// The end of each stream so far, in which the text may have begun.
    tails: [Vec<u8>; 2],
    seen: Option<oneshot::Sender<()>>,
}

impl Lookout {
    /// Returns the watch, and a receiver that completes when `text` has been printed.
    pub(crate) fn new(text: &str) -> (Self, oneshot::Receiver<()>) {
        let (sender, seen) = oneshot::channel();
        (Self { text: text.into(), tails: Default::default(), seen: Some(sender) }, seen)
    }

    pub(crate) fn read(&mut self, stream: Stream, bytes: &[u8]) {
        let Some(seen) = self.seen.take() else { return };
        let tail = &mut self.tails[stream as usize];
        tail.extend_from_slice(bytes);
        if tail.windows(self.text.len()).any(|window| window == self.text) {
            // The probe may have given up.
            let _ = seen.send(());
        } else {
            tail.drain(..tail.len().saturating_sub(self.text.len()));
            self.seen = Some(seen);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_text_is_found_across_pieces_of_one_stream() {
        let (mut lookout, _probe) = Lookout::new("ready");
        lookout.read(Stream::Out, b"it is almost rea");
        lookout.read(Stream::Err, b"dy");
        lookout.read(Stream::Out, b"d");
        assert!(lookout.seen.is_some());
        lookout.read(Stream::Out, b"y now");
        assert!(lookout.seen.is_none());
    }
}
