// Rank search results. The weights are Sphinx's defaults, which a custom scorer must repeat.
var Scorer = {
  title: 15,
  partialTitle: 7,
  term: 5,
  partialTerm: 2,
  // Put a heading that contains the whole query first. Among the pages that merely have its words, put the guides
  // above the generated reference, the example projects, the changelog, older upgrade steps and the benchmarks.
  score: ([page, _title, _anchor, _description, score, _file, kind]) => {
    if (kind === "title") return score + 15;
    return /^(api|cli|examples|older-upgrade-steps|site)\b/.test(page) ? score - 4 : score;
  },
};
