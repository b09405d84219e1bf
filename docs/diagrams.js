// Draws the book's Mermaid blocks. `cargo xtask test book` adds mermaid.js; without it, the blocks stay as text.
(() => {
  const blocks = document.querySelectorAll("code.language-mermaid");
  if (blocks.length === 0) return;
  const library = document.createElement("script");
  library.src = `${path_to_root}mermaid.js`;
  library.onload = async () => {
    mermaid.initialize({ startOnLoad: false, theme: "neutral", suppressErrorRendering: true });
    for (const [index, block] of blocks.entries()) {
      const figure = document.createElement("figure");
      // Its own background keeps a diagram legible in every theme of the book.
      figure.style.cssText = "margin: 1em 0; padding: 1em; background: white; text-align: center";
      figure.innerHTML = (await mermaid.render(`diagram-${index}`, block.textContent)).svg;
      block.parentElement.replaceWith(figure);
    }
  };
  document.head.append(library);
})();
