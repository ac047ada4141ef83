// Helpers for the document. Text from the cluster is always inserted as text, never as HTML.

export const $ = (id) => document.getElementById(id);

export const formatTime = (value) => new Date(value).toLocaleString(undefined, { dateStyle: "short", timeStyle: "medium" });

// element creates an element. Its content is a string, a node, or an array of them.
export function element(name, content = [], attributes = {}) {
  const created = document.createElement(name);
  created.append(...[content].flat());
  for (const [key, value] of Object.entries(attributes)) created.setAttribute(key, value);
  return created;
}

// show sets the content of parent. It keeps the nodes that have not changed, and with them the focus and any selection.
export function show(parent, content) {
  const shown = [...parent.childNodes];
  const wanted = [...element("div", content).childNodes];
  wanted.forEach((node, i) => {
    if (!shown[i]) parent.append(node);
    else if (shown[i].cloneNode().isEqualNode(node.cloneNode())) show(shown[i], [...node.childNodes]);
    else shown[i].replaceWith(node);
  });
  for (const extra of shown.slice(wanted.length)) extra.remove();
}
