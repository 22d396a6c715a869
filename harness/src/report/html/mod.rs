//! The building blocks of pages and diagrams.

pub(super) mod compressed_axis;
pub(crate) mod links;
pub(crate) mod markup;
pub(crate) mod page;
pub(super) mod palette;
pub(crate) mod runs_page;
pub(super) mod shown_plan;
pub(crate) mod svg;
