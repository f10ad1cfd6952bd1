//! Keeps a copy of the nodes that the browser shows, and computes the changes that turn them into
//! the next version of the page.
//!
//! Elements that stay are changed in place, so they keep their focus, selection and scroll
//! position.

use std::collections::{HashMap, VecDeque};

use serde::{Serialize, Serializer};

use crate::action::Action;
use crate::view::{Element, Node, Parts};

/// The ID of the element that contains the page.
const ROOT: u32 = 0;

/// A change for the browser to make. Nodes are known by IDs, which are reused after their removal.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Change {
    CreateElement {
        id: u32,
        tag: &'static str,
    },
    CreateText {
        id: u32,
        text: String,
    },
    SetText {
        id: u32,
        text: String,
    },
    SetAttribute {
        id: u32,
        name: &'static str,
        value: String,
    },
    RemoveAttribute {
        id: u32,
        name: &'static str,
    },
    /// Puts a node after one of the children of `parent`, or first if `after` is 0.
    Place {
        id: u32,
        parent: u32,
        after: u32,
    },
    Remove {
        id: u32,
    },
}

/// Serializes a change as a JSON array that begins with one letter for its type. The form is
/// compact because there are many changes.
impl Serialize for Change {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self {
            Self::CreateElement { id, tag } => ("e", id, tag).serialize(serializer),
            Self::CreateText { id, text } => ("t", id, text).serialize(serializer),
            Self::SetText { id, text } => ("s", id, text).serialize(serializer),
            Self::SetAttribute { id, name, value } => ("a", id, name, value).serialize(serializer),
            Self::RemoveAttribute { id, name } => ("x", id, name).serialize(serializer),
            Self::Place { id, parent, after } => ("p", id, parent, after).serialize(serializer),
            Self::Remove { id } => ("r", id).serialize(serializer),
        }
    }
}

/// The nodes in the browser.
#[derive(Debug, Default)]
pub(crate) struct Tree {
    nodes: Vec<Shown>,
    changes: Changes,
}

#[derive(Debug, Default)]
struct Changes {
    list: Vec<Change>,
    free_ids: Vec<u32>,
    /// The action of each node, at the index of its ID minus one.
    actions: Vec<Option<Box<Action>>>,
}

/// A node in the browser.
#[derive(Debug)]
struct Shown {
    id: u32,
    content: Content,
}

#[derive(Debug)]
enum Content {
    Text(String),
    Element {
        tag: &'static str,
        key: Option<String>,
        attributes: Vec<(&'static str, String)>,
        children: Vec<Shown>,
    },
}

impl Tree {
    /// The action of the node with this ID.
    pub(crate) fn action(&self, id: u32) -> Option<&Action> {
        self.changes.actions.get(id.checked_sub(1)? as usize)?.as_deref()
    }

    /// Returns the changes that make the browser show `nodes`.
    pub(crate) fn show(&mut self, nodes: Vec<Node>) -> Vec<Change> {
        let old = std::mem::take(&mut self.nodes);
        self.nodes = self.changes.update_children(ROOT, old, nodes);
        std::mem::take(&mut self.changes.list)
    }
}

impl Changes {
    /// Updates the children of `parent`. Old and new children are matched by their keys, and
    /// children without a key by their order.
    fn update_children(&mut self, parent: u32, old: Vec<Shown>, new: Vec<Node>) -> Vec<Shown> {
        let mut keyed = HashMap::new();
        let mut others = VecDeque::new();
        for (place, child) in old.into_iter().enumerate() {
            match child.key() {
                Some(key) => _ = keyed.insert(key.to_owned(), (place, child)),
                None => others.push_back((place, child)),
            }
        }
        // Children whose old places ascend stay where they are, and the others are put between
        // them.
        let mut latest = None;
        let mut after = 0;
        let mut shown = Vec::with_capacity(new.len());
        for node in new {
            let found = match node.key() {
                Some(key) => keyed.remove(key),
                None => others.pop_front(),
            };
            let child = match found {
                Some((place, child)) if child.is_like(&node) => {
                    let child = self.update(child, node);
                    if latest.is_some_and(|latest| place < latest) {
                        self.list.push(Change::Place { id: child.id, parent, after });
                    } else {
                        latest = Some(place);
                    }
                    child
                }
                found => {
                    found.into_iter().for_each(|(_, child)| self.remove(child));
                    let child = self.create(node);
                    self.list.push(Change::Place { id: child.id, parent, after });
                    child
                }
            };
            after = child.id;
            shown.push(child);
        }
        keyed.into_values().chain(others).for_each(|(_, child)| self.remove(child));
        shown
    }

    fn update(&mut self, shown: Shown, node: Node) -> Shown {
        let id = shown.id;
        let content = match (shown.content, node) {
            (Content::Text(old), Node::Text(text)) => {
                if old != text {
                    self.list.push(Change::SetText { id, text: text.clone() });
                }
                Content::Text(text)
            }
            (Content::Element { attributes, children, .. }, Node::Element(Element(new))) => {
                self.actions[id as usize - 1] = new.action;
                self.update_attributes(id, &attributes, &new.attributes);
                let children = self.update_children(id, children, new.children);
                Content::Element {
                    tag: new.tag,
                    key: new.key,
                    attributes: new.attributes,
                    children,
                }
            }
            _ => unreachable!("only nodes that are alike are updated"),
        };
        Shown { id, content }
    }

    fn update_attributes(
        &mut self,
        id: u32,
        old: &[(&'static str, String)],
        new: &[(&'static str, String)],
    ) {
        for (name, _) in old.iter().filter(|(name, _)| new.iter().all(|(other, _)| other != name)) {
            self.list.push(Change::RemoveAttribute { id, name });
        }
        for attribute in new.iter().filter(|attribute| !old.contains(attribute)) {
            let (name, value) = attribute.clone();
            self.list.push(Change::SetAttribute { id, name, value });
        }
    }

    fn create(&mut self, node: Node) -> Shown {
        let id = self.free_ids.pop().unwrap_or_else(|| {
            self.actions.push(None);
            self.actions.len() as u32
        });
        let content = match node {
            Node::Text(text) => {
                self.list.push(Change::CreateText { id, text: text.clone() });
                Content::Text(text)
            }
            Node::Element(Element(parts)) => {
                let Parts { tag, key, attributes, action, children } = *parts;
                self.actions[id as usize - 1] = action;
                self.list.push(Change::CreateElement { id, tag });
                self.update_attributes(id, &[], &attributes);
                let children = self.update_children(id, Vec::new(), children);
                Content::Element { tag, key, attributes, children }
            }
        };
        Shown { id, content }
    }

    fn remove(&mut self, shown: Shown) {
        self.list.push(Change::Remove { id: shown.id });
        self.free(shown);
    }

    fn free(&mut self, shown: Shown) {
        self.free_ids.push(shown.id);
        self.actions[shown.id as usize - 1] = None;
        if let Content::Element { children, .. } = shown.content {
            children.into_iter().for_each(|child| self.free(child));
        }
    }
}

impl Shown {
    fn key(&self) -> Option<&str> {
        match &self.content {
            Content::Element { key, .. } => key.as_deref(),
            Content::Text(_) => None,
        }
    }

    /// Whether this node can be updated in place to become `node`.
    fn is_like(&self, node: &Node) -> bool {
        match (&self.content, node) {
            (Content::Text(_), Node::Text(_)) => true,
            (Content::Element { tag, key, .. }, Node::Element(Element(node))) => {
                *tag == node.tag && *key == node.key
            }
            _ => false,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use proptest::prelude::*;

    use super::*;
    use crate::view::{element, text};

    /// A model of the nodes in a browser, which applies each change exactly as given.
    #[derive(Debug, Default)]
    struct Browser {
        nodes: HashMap<u32, Held>,
    }

    #[derive(Debug, Default)]
    struct Held {
        tag: &'static str,
        text: String,
        attributes: Vec<(&'static str, String)>,
        children: Vec<u32>,
    }

    impl Browser {
        fn obey(&mut self, change: Change) {
            match change {
                Change::CreateElement { id, tag } => {
                    self.nodes.insert(id, Held { tag, ..Held::default() });
                }
                Change::CreateText { id, text } => {
                    self.nodes.insert(id, Held { text, ..Held::default() });
                }
                Change::SetText { id, text } => self.at(id).text = text,
                Change::SetAttribute { id, name, value } => {
                    let attributes = &mut self.at(id).attributes;
                    attributes.retain(|(other, _)| *other != name);
                    attributes.push((name, value));
                }
                Change::RemoveAttribute { id, name } => {
                    let before = self.at(id).attributes.len();
                    self.at(id).attributes.retain(|(other, _)| *other != name);
                    assert_eq!(self.at(id).attributes.len(), before - 1);
                }
                Change::Place { id, parent, after } => {
                    self.detach(id);
                    let siblings = &mut self.nodes.entry(parent).or_default().children;
                    let place = match after {
                        0 => 0,
                        after => siblings.iter().position(|one| *one == after).unwrap() + 1,
                    };
                    siblings.insert(place, id);
                }
                Change::Remove { id } => self.detach(id),
            }
        }

        fn at(&mut self, id: u32) -> &mut Held {
            self.nodes.get_mut(&id).expect("the node was created")
        }

        fn detach(&mut self, id: u32) {
            self.nodes.values_mut().for_each(|node| node.children.retain(|child| *child != id));
        }

        fn read(&self, id: u32) -> Vec<String> {
            let Some(held) = self.nodes.get(&id) else { return Vec::new() };
            let read = |child: &u32| {
                let node = &self.nodes[child];
                let mut attributes = node.attributes.clone();
                attributes.sort();
                let inner = self.read(*child);
                format!("{}{}{attributes:?}{inner:?}", node.tag, node.text)
            };
            held.children.iter().map(read).collect()
        }
    }

    /// What [`Browser::read`] should return for a browser that shows `nodes`.
    fn expected(nodes: &[Node]) -> Vec<String> {
        let read = |node: &Node| match node {
            Node::Text(text) => format!("{text}[][]"),
            Node::Element(Element(parts)) => {
                let Parts { tag, attributes, children, .. } = &**parts;
                let mut attributes = attributes.clone();
                attributes.sort();
                format!("{tag}{attributes:?}{:?}", expected(children))
            }
        };
        nodes.iter().map(read).collect()
    }

    fn node() -> impl Strategy<Value = Node> {
        let tag = prop::sample::select(&["p", "b"][..]);
        let attributes =
            prop::collection::btree_map(prop::sample::select(&["x", "y"][..]), "[01]", 0..3);
        let leaf = prop_oneof!["[ab]".prop_map(Node::Text), Just(Node::from(element("i")))];
        leaf.prop_recursive(3, 24, 5, move |inner| {
            let key = prop::option::of(0_u8..6);
            let children = prop::collection::vec(inner, 0..6);
            (tag.clone(), key, attributes.clone(), children).prop_map(
                |(tag, key, attributes, children)| {
                    let mut element = element(tag).all(with_unique_keys(children));
                    element.0.key = key.map(|key| key.to_string());
                    element.0.attributes = attributes.into_iter().collect();
                    element.into()
                },
            )
        })
    }

    fn with_unique_keys(nodes: Vec<Node>) -> Vec<Node> {
        let mut seen = Vec::new();
        let is_new = |node: &Node| match node.key() {
            Some(key) => {
                let is_new = !seen.contains(key);
                seen.push(key.clone());
                is_new
            }
            _ => true,
        };
        nodes.into_iter().filter(is_new).collect()
    }

    proptest! {
        #[test]
        fn the_browser_shows_each_page_whatever_was_there(
            pages in prop::collection::vec(prop::collection::vec(node(), 0..8), 1..6)
        ) {
            let mut tree = Tree::default();
            let mut browser = Browser::default();
            for page in pages {
                let page = with_unique_keys(page);
                tree.show(page.clone()).into_iter().for_each(|change| browser.obey(change));
                prop_assert_eq!(browser.read(ROOT), expected(&page));
                prop_assert!(tree.show(page).is_empty());
            }
        }
    }

    #[test]
    fn a_row_that_goes_leaves_the_others_alone() {
        let rows = |keys: &[u32]| {
            keys.iter()
                .map(|key| text("tr", key.to_string()).key(key).into())
                .collect::<Vec<Node>>()
        };
        let mut tree = Tree::default();
        tree.show(rows(&[1, 2, 3, 4]));
        let changes = tree.show(rows(&[1, 3, 4]));
        assert_matches!(changes[..], [Change::Remove { .. }], "{changes:?}");
        let changes = tree.show(rows(&[9, 1, 3, 4]));
        let placed =
            changes.iter().filter(|change| matches!(change, Change::Place { parent: ROOT, .. }));
        assert_eq!(placed.count(), 1, "{changes:?}");
    }
}
