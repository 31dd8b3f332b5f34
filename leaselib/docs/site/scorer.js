// Rank search results. The weights are Sphinx's defaults, which a custom scorer must repeat.
var Scorer = {
  title: 15,
  partialTitle: 7,
  term: 5,
  partialTerm: 2,
  // Put a heading that contains the whole query above the pages that merely have its words.
  score: ([_page, _title, _anchor, _description, score, _file, kind]) => (kind === "title" ? score + 15 : score),
};
