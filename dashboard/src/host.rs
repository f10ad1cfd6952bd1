//! The functions that the browser calls. The page is one thread, and its state is in a static
//! variable.
#![allow(unsafe_code, reason = "the browser reads and writes the memory of the program")]

use std::cell::RefCell;

use crate::App;

// SAFETY: `static/boot.js` provides this function.
#[link(wasm_import_module = "browser")]
unsafe extern "C" {
    /// The minutes between UTC and local time at a time in milliseconds since 1970.
    safe fn offset_minutes(ms: f64) -> i32;
}

struct Page {
    app: App,
    /// The bytes that the browser passes in for a call, or reads after it.
    buffer: Vec<u8>,
}

impl Page {
    /// Splits the buffer into two texts: the first `length` bytes, and the rest. The browser
    /// encodes them as UTF-8.
    fn texts(&mut self, length: usize) -> (String, String) {
        let rest = self.buffer.split_off(length);
        let text = |bytes| String::from_utf8(bytes).expect("TextEncoder writes UTF-8");
        (text(std::mem::take(&mut self.buffer)), text(rest))
    }
}

thread_local! {
    static PAGE: RefCell<Page> = RefCell::new(Page {
        app: App::new(|ms| offset_minutes(ms)),
        buffer: Vec::new(),
    });
}

macro_rules! exports {
    ($($(#[doc = $doc:literal])+ fn $name:ident($page:ident $(, $argument:ident: $type:ty)*) $(-> $result:ty)? $body:block)+) => {
        $(
            $(#[doc = $doc])+
            // SAFETY: no other function of this program has the name.
            #[unsafe(no_mangle)]
            extern "C" fn $name($($argument: $type),*) $(-> $result)? {
                PAGE.with_borrow_mut(|$page| $body)
            }
        )+
    };
}

exports! {
    /// Shows the text in the buffer as a short message.
    fn notify(page) {
        let (_, text) = page.texts(0);
        page.app.notify(text);
    }

    /// Resizes the buffer to `length` bytes, and returns its address. The browser writes the input
    /// of its next call there.
    fn buffer(page, length: usize) -> *mut u8 {
        page.buffer.clear();
        page.buffer.resize(length, 0);
        page.buffer.as_mut_ptr()
    }

    /// Starts the page. The buffer holds the address, followed by the token if there is one.
    fn start(page, now_ms: f64, address_length: usize) {
        let (address, token) = page.texts(address_length);
        page.app.start(now_ms, &address, Some(&*token).filter(|token| !token.is_empty()));
    }

    /// Notes that a second has passed.
    fn tick(page, now_ms: f64) {
        page.app.tick(now_ms);
    }

    /// Shows the address in the buffer.
    fn go_to(page) {
        let (address, _) = page.texts(page.buffer.len());
        page.app.go_to(&address);
    }

    /// Runs the action of the node that the user has clicked or typed into. The buffer holds the
    /// node's value.
    fn act_on(page, node: u32) {
        let (value, _) = page.texts(page.buffer.len());
        page.app.act_on(node, value);
    }

    /// Signs out, and continues without a token.
    fn sign_out(page) {
        page.app.sign_out();
    }

    /// Continues with the token that the browser remembers, which is in the buffer.
    fn fall_back(page) {
        let (token, _) = page.texts(page.buffer.len());
        page.app.fall_back(token);
    }

    /// Notes where the pointer is on a plot.
    fn point(page, place: i32) {
        page.app.point(place);
    }

    /// Takes an answer, with its body in the buffer.
    fn answer(page, request: u32, status: u32, took_ms: f64) {
        let (body, _) = page.texts(page.buffer.len());
        page.app.answer(request, status as u16, &body, took_ms);
    }

    /// Takes bytes of a stream from the buffer.
    fn take_chunk(page, stream: u32) {
        page.app.take_chunk(stream, &page.buffer);
    }

    /// Notes the end of a stream; the status is 0 if its connection was lost.
    fn end_stream(page, stream: u32, status: u32) {
        page.app.end_stream(stream, status as u16);
    }

    /// Notes whether the page is visible to the user.
    fn set_visible(page, now_ms: f64, is_visible: u32) {
        page.app.set_visible(now_ms, is_visible != 0);
    }

    /// Notes whether this window has to give up its connections, because other windows need them.
    fn set_crowded_out(page, is_crowded_out: u32) {
        page.app.set_crowded_out(is_crowded_out != 0);
    }

    /// Puts the work for the browser into the buffer, as JSON, and returns its length.
    fn turn(page) -> usize {
        page.buffer = page.app.turn();
        page.buffer.len()
    }

    /// Returns where the buffer begins.
    fn output(page) -> *const u8 {
        page.buffer.as_ptr()
    }
}
