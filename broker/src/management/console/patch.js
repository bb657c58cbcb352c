// Updates a page in place. Nodes that stay keep their selection, focus and scroll position, so a page can be redrawn
// while someone is using it.

/**
 * Makes the children of `parent` equal to `wanted`, which it takes apart.
 * @param {Element} parent
 * @param {Node[]} wanted
 */
export const patch = (parent, wanted) => {
  /** @type {Map<string, ChildNode[]>} */
  const unused = new Map();
  // In reverse, so that `pop` returns the first.
  for (let child = parent.lastChild; child; child = child.previousSibling) {
    const same = unused.get(identity(child)) ?? [];
    same.push(child);
    unused.set(identity(child), same);
  }

  const children = wanted.map((node) => {
    const old = unused.get(identity(node))?.pop();
    if (old) update(old, node);
    return old ?? node;
  });
  for (const child of [...unused.values()].flat()) child.remove();

  // Move only what is out of place, because a moved node loses its selection and focus.
  let next = parent.firstChild;
  for (const child of children) {
    if (child === next) next = next.nextSibling;
    else parent.insertBefore(child, next);
  }
};

/**
 * Returns a text that is equal for nodes that a person would call the same. A button never becomes another button.
 * @param {Node} node
 */
const identity = (node) => {
  if (!(node instanceof Element)) return node.nodeName;
  const label = node.matches("button, h2") ? node.textContent : "";
  return [node.nodeName, node.id, node.getAttribute("class"), node.getAttribute("data-key"), label].join("\n");
};

/**
 * @param {Node} old
 * @param {Node} node
 */
const update = (old, node) => {
  if (!(old instanceof Element && node instanceof Element)) {
    if (old.nodeValue !== node.nodeValue) old.nodeValue = node.nodeValue;
    return;
  }

  for (const name of old.getAttributeNames()) {
    if (!node.hasAttribute(name)) old.removeAttribute(name);
  }
  for (const { name, value } of node.attributes) {
    if (old.getAttribute(name) !== value) old.setAttribute(name, value);
  }
  // The old handlers would act on the old data.
  if (old instanceof HTMLElement && node instanceof HTMLElement) {
    old.onclick = node.onclick;
    old.oninput = node.oninput;
  }
  patch(old, [...node.childNodes]);
};
