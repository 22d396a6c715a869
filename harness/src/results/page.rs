//! Types that hold the rendered HTML, JSON and SVG files of a run.

/// The rendered report page and its machine-readable counterpart.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct RenderedReport {
    /// Contents of `report.html`, a self-contained page.
    pub html: String,
    /// Contents of `report.json`.
    pub json: String,
}

/// A rendered diagram, as an SVG file and as an HTML page.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct DiagramFiles {
    /// A stand-alone SVG file, such as `witness.svg`.
    pub svg: String,
    /// A self-contained page that embeds the diagram, such as `witness.html`.
    pub html: String,
}
