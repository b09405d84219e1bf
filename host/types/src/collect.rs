//! Collects iterators into B-trees with little machine code.

/// Use this instead of `collect` for a `BTreeMap` or `BTreeSet`.
///
/// Their `collect` and `from([..])` sort the items first. That compiles another copy of the standard library's stable sort for each
/// item type and iterator, which added up to about 1 MB of optimized code.
pub trait CollectTree: Iterator + Sized {
    /// Inserts the items one by one. As with `collect`, a map keeps the last value of a duplicate key.
    // `FromIterator` only guides type inference: `Extend` alone is ambiguous for an iterator of references.
    #[must_use]
    fn collect_tree<Tree: Default + Extend<Self::Item> + FromIterator<Self::Item>>(self) -> Tree {
        let mut tree = Tree::default();
        tree.extend(self);
        tree
    }
}

impl<I: Iterator> CollectTree for I {}
