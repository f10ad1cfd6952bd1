//! The content of the page as plain data: elements with attributes, and text.
//!
//! Text from tasks only ever becomes text or the value of an attribute, so it cannot add elements.
//! All text is [escaped] here, so no page can forget that. Only a `pre` keeps line breaks.

use crate::action::Action;
use crate::escape::escaped;

/// A part of the page.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Node {
    Element(Element),
    Text(String),
}

/// An element. It is boxed to keep the program small: otherwise a tenth of the program would be
/// code that moves this large value at each call.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Element(pub(crate) Box<Parts>);

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Parts {
    /// The tag name. A name that begins with `svg:` is an SVG element.
    pub(crate) tag: &'static str,
    /// Identifies the element among its siblings, so that it keeps its focus and its place when
    /// siblings come and go.
    pub(crate) key: Option<String>,
    pub(crate) attributes: Vec<(&'static str, String)>,
    pub(crate) action: Option<Box<Action>>,
    pub(crate) children: Vec<Node>,
}

pub(crate) fn element(tag: &'static str) -> Element {
    Element(Box::new(Parts { tag, ..Parts::default() }))
}

/// Creates an element with a CSS class.
pub(crate) fn block(tag: &'static str, class: &'static str) -> Element {
    element(tag).set("class", class)
}

/// Creates an element that contains only text.
pub(crate) fn text(tag: &'static str, text: impl Into<String>) -> Element {
    element(tag).text(text)
}

impl Node {
    pub(crate) fn key(&self) -> Option<&String> {
        match self {
            Self::Element(element) => element.0.key.as_ref(),
            Self::Text(_) => None,
        }
    }
}

impl Element {
    pub(crate) fn key(mut self, key: impl ToString) -> Self {
        self.0.key = Some(key.to_string());
        self
    }

    pub(crate) fn set(self, name: &'static str, value: impl Into<String>) -> Self {
        self.set_string(name, value.into())
    }

    fn set_string(mut self, name: &'static str, value: String) -> Self {
        // Other values are not for reading, or go back to the server.
        let is_read = matches!(name, "title" | "aria-label");
        self.0.attributes.push((name, if is_read { escaped(value, false) } else { value }));
        self
    }

    /// Sets an attribute without a value, such as `disabled`.
    pub(crate) fn flag(self, name: &'static str, is_set: bool) -> Self {
        if is_set { self.set(name, "") } else { self }
    }

    /// Triggers `action` when an event happens. `event` is the event's name with the prefix
    /// `data-`, such as `data-click`.
    pub(crate) fn on(mut self, event: &'static str, action: Action) -> Self {
        self.0.action = Some(Box::new(action));
        self.set(event, "")
    }

    pub(crate) fn text(self, text: impl Into<String>) -> Self {
        self.with_node(Node::Text(text.into()))
    }

    pub(crate) fn with(self, child: impl Into<Node>) -> Self {
        self.with_node(child.into())
    }

    fn with_node(mut self, child: Node) -> Self {
        self.0.children.push(match child {
            Node::Text(text) => Node::Text(escaped(text, self.0.tag == "pre")),
            element @ Node::Element(_) => element,
        });
        self
    }

    pub(crate) fn all<N: Into<Node>>(mut self, children: impl IntoIterator<Item = N>) -> Self {
        for child in children {
            self = self.with(child);
        }
        self
    }
}

impl From<Element> for Node {
    fn from(element: Element) -> Self {
        Self::Element(element)
    }
}

impl From<&str> for Node {
    fn from(text: &str) -> Self {
        Self::Text(text.to_owned())
    }
}

impl From<String> for Node {
    fn from(text: String) -> Self {
        Self::Text(text)
    }
}
