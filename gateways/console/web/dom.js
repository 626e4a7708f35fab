// Builds elements, and updates the page in place, so that a refresh keeps focus, input, selection and scroll positions.
// Nothing in the console parses markup.

/** @import { Child } from "./types.js" */

const HANDLERS = /** @type {const} */ (["onclick", "oninput", "onsubmit", "onpointermove", "onpointerleave"]);
const SVG_TAGS = new Set(["svg", "path", "rect"]);

/** @typedef {Partial<Pick<GlobalEventHandlers, (typeof HANDLERS)[number]>> & Record<string, unknown>} Attributes */

/**
 * Creates an element.
 * @param {string} selector The tag and its classes, as in "td.number".
 * @param {Attributes} attributes Those that are false or undefined are omitted.
 * @param {Child[]} children
 */
export function h(selector, attributes = {}, ...children) {
  const [tag = "", ...classes] = selector.split(".");
  const element = SVG_TAGS.has(tag)
    ? document.createElementNS("http://www.w3.org/2000/svg", tag)
    : document.createElement(tag);
  element.classList.add(...classes.filter(Boolean));
  for (const [name, value] of Object.entries(attributes)) {
    if (typeof value === "function") Object.assign(element, { [name]: value });
    else if (value !== false && value !== undefined) element.setAttribute(name, String(value));
  }
  element.append(...nodesOf(children));
  return element;
}

/** @type {(child: Child) => Node[]} */
function nodesOf(child) {
  if (Array.isArray(child)) return child.flatMap(nodesOf);
  if (child === false || child === null || child === undefined || child === "") return [];
  return [child instanceof Node ? child : new Text(String(child))];
}

/**
 * Makes the children of an element equal to new ones.
 * @param {Element} parent
 * @param {Child} children
 */
export function update(parent, children) {
  const focused = document.activeElement;
  updateChildren(parent, nodesOf(children));
  // An element that was moved has lost the focus.
  if (focused instanceof HTMLElement && focused !== document.activeElement) focused.focus({ preventScroll: true });
}

/**
 * A node is reused for one with the same tag, first class and `data-key`.
 * @param {Node} node
 */
function identity(node) {
  return node instanceof Element ? [node.tagName, node.classList[0], node.getAttribute("data-key")].join() : "";
}

/** @type {(parent: Element, wanted: Node[]) => void} */
function updateChildren(parent, wanted) {
  const unused = [...parent.childNodes];
  const children = wanted.map((node) => {
    const index = unused.findIndex((old) => identity(old) === identity(node));
    const [old] = index < 0 ? [] : unused.splice(index, 1);
    if (old instanceof Element && node instanceof Element) updateElement(old, node);
    else if (old && old.nodeValue !== node.nodeValue) old.nodeValue = node.nodeValue;
    return old ?? node;
  });
  unused.forEach((node) => node.remove());
  children.forEach((node, index) => {
    if (parent.childNodes[index] !== node) parent.insertBefore(node, parent.childNodes[index] ?? null);
  });
}

/** @type {(old: Element, wanted: Element) => void} */
function updateElement(old, wanted) {
  // What a user has typed stays until the page gives the input another value.
  const value = wanted.getAttribute("value");
  if (old instanceof HTMLInputElement && value !== null && ![old.defaultValue, old.value].includes(value))
    old.value = value;
  for (const name of old.getAttributeNames()) if (!wanted.hasAttribute(name)) old.removeAttribute(name);
  for (const { name, value } of wanted.attributes) if (old.getAttribute(name) !== value) old.setAttribute(name, value);
  for (const name of HANDLERS) Reflect.set(old, name, Reflect.get(wanted, name));
  updateChildren(old, [...wanted.childNodes]);
}

/**
 * Stops a form's submission, and returns a reader of its fields.
 * @param {SubmitEvent} event
 * @returns {(name: string) => string}
 */
export function submitted(event) {
  event.preventDefault();
  const fields = new FormData(/** @type {HTMLFormElement} */ (event.target));
  return (name) => String(fields.get(name) ?? "").trim();
}
