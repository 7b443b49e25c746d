//! The tree of paths that rules refer to. The scan of an event follows it and skips everything
//! else.

use crate::hash;

pub(super) const ROOT: u32 = 0;

#[derive(Debug, Clone)]
pub(super) struct Paths {
    nodes: Vec<Node>,
    free: Vec<u32>,
}

#[derive(Debug, Clone, Default)]
pub(super) struct Node {
    parent: u32,
    key: Box<str>,
    /// The hash of each child's key and the child's node, sorted by hash.
    children: Vec<(u64, u32)>,
    /// One bit for the length, modulo 64, of each child's key. It rejects most other keys without
    /// hashing them.
    lengths: u64,
    /// `own` counts the terms whose path ends at this node. `uses` also counts those that end below
    /// it.
    own: u32,
    uses: u32,
    /// The number of nodes in this subtree, including this node, at which a term's path ends.
    ends: u32,
}

impl Paths {
    pub(super) fn new() -> Self {
        Self { nodes: vec![Node::default()], free: Vec::new() }
    }

    pub(super) fn node(&self, node: u32) -> &Node {
        &self.nodes[node as usize]
    }

    fn node_mut(&mut self, node: u32) -> &mut Node {
        &mut self.nodes[node as usize]
    }

    pub(super) fn child(&self, node: u32, key: &[u8]) -> Option<u32> {
        let parent_node = self.node(node);
        if parent_node.lengths & length_bit(key.len()) == 0 {
            return None;
        }

        let wanted = hash::bytes(0, key);
        let start = match &parent_node.children[..] {
            few if few.len() <= 8 => few.iter().position(|(hash, _)| *hash == wanted)?,
            many => many.partition_point(|(hash, _)| *hash < wanted),
        };
        let same = parent_node.children[start..].iter().take_while(|(hash, _)| *hash == wanted);
        same.map(|(_, child)| *child).find(|child| self.node(*child).key.as_bytes() == key)
    }

    /// Returns the node of a path, creating it if necessary, and counts one more term that uses it.
    pub(super) fn acquire(&mut self, path: &[Box<str>]) -> u32 {
        let mut at = ROOT;
        for key in path {
            at = self.child(at, key.as_bytes()).unwrap_or_else(|| self.add(at, key));
        }

        self.node_mut(at).own += 1;
        let ends = u32::from(self.node(at).own == 1);
        self.upwards(at, |node| {
            node.uses += 1;
            node.ends += ends;
        });
        at
    }

    /// Counts one term fewer at a node, and removes the nodes that no term uses any more.
    pub(super) fn release(&mut self, node: u32) {
        self.node_mut(node).own -= 1;
        let ends = u32::from(self.node(node).own == 0);
        self.upwards(node, |node| {
            node.uses -= 1;
            node.ends -= ends;
        });

        let mut at = node;
        while at != ROOT && self.node(at).uses == 0 {
            let parent = self.node(at).parent;
            let parent_node = self.node_mut(parent);
            parent_node.children.retain(|(_, child)| *child != at);
            *self.node_mut(at) = Node::default();
            self.free.push(at);
            at = parent;
        }
    }

    fn upwards(&mut self, from: u32, change: impl Fn(&mut Node)) {
        let mut at = from;
        loop {
            change(self.node_mut(at));
            if at == ROOT {
                return;
            }
            at = self.node(at).parent;
        }
    }

    fn add(&mut self, parent: u32, key: &str) -> u32 {
        let node = Node { parent, key: key.into(), ..Node::default() };
        let at = match self.free.pop() {
            Some(at) => {
                *self.node_mut(at) = node;
                at
            }
            None => {
                self.nodes.push(node);
                u32::try_from(self.nodes.len() - 1).expect("fewer paths than 4 billion")
            }
        };

        let hash = hash::bytes(0, key.as_bytes());
        let parent_node = self.node_mut(parent);
        parent_node.lengths |= length_bit(key.len());
        parent_node
            .children
            .insert(parent_node.children.partition_point(|(other, _)| *other < hash), (hash, at));
        at
    }

    #[cfg(test)]
    pub(super) fn is_empty(&self) -> bool {
        self.free.len() + 1 == self.nodes.len() && !self.node(ROOT).has_children()
    }

    /// The keys that lead to a node.
    pub(super) fn keys(&self, node: u32) -> Box<[Box<str>]> {
        let mut keys = Vec::new();
        let mut at = node;
        while at != ROOT {
            keys.push(self.node(at).key.clone());
            at = self.node(at).parent;
        }
        keys.reverse();
        keys.into()
    }
}

impl Node {
    pub(super) fn is_wanted(&self) -> bool {
        self.own > 0
    }

    pub(super) fn has_children(&self) -> bool {
        !self.children.is_empty()
    }

    pub(super) fn ends(&self) -> u32 {
        self.ends
    }
}

fn length_bit(length: usize) -> u64 {
    1 << (length % 64)
}
