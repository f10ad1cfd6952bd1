//! Watches the output of a service for the text that shows that the service is ready.

use tokio::sync::oneshot;
use tripod_runner::command::Stream;

#[derive(Debug)]
pub struct TextWatch {
    text: Vec<u8>,
    /// The end of each stream so far, in which the text may have begun.
    tails: [Vec<u8>; 2],
    seen: Option<oneshot::Sender<()>>,
}

impl TextWatch {
    /// Returns the watch, and a receiver that completes when `text` has been printed.
    pub fn new(text: &str) -> (Self, oneshot::Receiver<()>) {
        let (sender, seen) = oneshot::channel();
        (Self { text: text.into(), tails: Default::default(), seen: Some(sender) }, seen)
    }

    pub fn read(&mut self, stream: Stream, bytes: &[u8]) {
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
        let (mut text_watch, _probe) = TextWatch::new("ready");
        text_watch.read(Stream::Out, b"it is almost rea");
        text_watch.read(Stream::Err, b"dy");
        text_watch.read(Stream::Out, b"d");
        assert!(text_watch.seen.is_some());
        text_watch.read(Stream::Out, b"y now");
        assert!(text_watch.seen.is_none());
    }
}
