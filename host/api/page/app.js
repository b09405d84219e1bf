// The node's read-only page: chooses the view that the URL names.
//
// - Views: `node` lists the AVSs, `avs` is the dashboard of one, `story` explains a question, and `admin` signs the operator in for the
//   `overview` of all AVSs.
// - Parts of the dashboard: `diagnosis`, `chart`, `questions`, `rollout`, `cluster` and `entry`.
// - Shared: `api` polls, `route` reads and writes the URL, `widgets` has the building blocks, and `format` and `abi` produce text.
import { AdminView } from "./admin.js";
import { NodeView } from "./node.js";
import { html, render, useErrorBoundary, useLayoutEffect, useRef } from "./preact.js";
import { useRoute } from "./route.js";
import { Banner, Frame } from "./widgets.js";

function App() {
  const route = useRoute();
  const [error] = useErrorBoundary((thrown) => console.error(thrown));
  const view = JSON.stringify([route.isAdmin, route.avs, route.question]);
  const previousView = useRef(view);
  useLayoutEffect(() => {
    if (previousView.current === view) return;
    previousView.current = view;
    scrollTo(0, 0);
    // The link that had the focus is gone.
    if (document.activeElement === document.body) document.querySelector("main")?.focus({ preventScroll: true });
  }, [view]);
  if (error) {
    return html`<${Frame}>
      <${Banner} tone="bad" title="The page cannot show the node's reply" subject="EigenShift">
        <p>Reload it: the node may have been upgraded. <code>${String(error)}</code></p>
      <//>
    <//>`;
  }
  return route.isAdmin ? html`<${AdminView} />` : html`<${NodeView} route=${route} />`;
}

render(html`<${App} />`, /** @type {Element} */ (document.getElementById("app")));
