// The frame of every page: the navigation, the cluster's health, and the warning about stale data.

/** @import { Child, KeySession, Session, View } from "./types.js" */
import { h } from "./dom.js";
import { clock, number, time } from "./format.js";
import { endSession } from "./login.js";
import { objectBrowser } from "./objects/page.js";
import { href, parameter, route } from "./route.js";
import { chooseRole, objectRole } from "./sso.js";
import { use } from "./store.js";
import { audit, clients, tasks } from "./views/activity.js";
import { disks, host, hosts } from "./views/devices.js";
import { overview } from "./views/overview.js";
import { volume } from "./views/volume.js";
import { volumes } from "./views/volumes.js";
import { account, badge, icon, message, muted, placeholder, toneOf } from "./widgets.js";

/** @type {Map<string, () => View>} */
const VIEWS = new Map(Object.entries({ overview, volumes, volume, hosts, host, disks, clients, tasks, audit }));

/** The page, its title and its icon. */
const MENU = /** @type {const} */ ([
  ["overview", "Overview", "M2 10h3.5L8 4l4 12 2.5-6H18"],
  ["volumes", "Volumes", "M3 16V4h5l2 2.5h7V16z"],
  ["hosts", "Hosts", "M3 3.5h14v5H3zM3 11.5h14v5H3zM6 6h0M6 14h0"],
  ["disks", "Disks", "M4 5c0-3 12-3 12 0s-12 3-12 0v10c0 3 12 3 12 0V5"],
  ["clients", "Clients", "M3 4h14v9H3zM7 17h6M10 13v4"],
  ["tasks", "Tasks", "M3 6l2 2 3-4M3 14l2 2 3-4M11 6h6M11 14h6"],
  ["audit", "Audit log", "M4.5 3h11v14h-11zM8 7h4M8 10h4M8 13h2"],
]);

/** Changes when another page is shown, but not with the settings of a page. */
export const pageKey = () => `${route().page}/${parameter("name")}/${parameter("prefix")}`;

export function shell() {
  const { data: session, error } =
    /** @type {{ data?: Session | KeySession | (Session & KeySession), error?: string }} */ (use("session"));
  if (!session) return h("main.login", {}, placeholder(error));
  const choice = chooseRole(("key" in session && session.roles) || [], "health" in session);
  if (!("health" in session)) return objectBrowser(session, pageKey(), choice);
  if ("key" in session && objectRole()) return objectBrowser(session, pageKey(), choice);
  if (route().page === "objects") history.replaceState(null, "", href("overview"));
  const { health, outage } = session;
  const staleness = error ?? (outage && `cannot query the volume managers: ${outage}`);
  const [verdict, tone] = staleness ? ["Unknown", "plain"] : [health.title, toneOf(health.grade)];
  const view = VIEWS.get(route().page)?.() ?? { title: "Not found", content: placeholder("There is no such page.") };
  document.title = `${verdict} · ${view.title} · Holdfast`;
  const state = h(
    "div.state",
    {},
    muted(`Updated ${clock(health.time_ms)}`),
    h("a", { href: href("overview"), "aria-live": "polite" }, badge(`Cluster: ${verdict.toLowerCase()}`, tone)),
  );
  const main = h(
    "main.stack",
    { "data-key": pageKey() },
    h("header", {}, h("h1", { tabindex: -1 }, view.title), state, view.actions),
    staleness &&
      h(
        "p.notice.bad",
        { role: "alert" },
        h("b", {}, `This page shows the state of ${time(health.time_ms)}. `),
        message(`${staleness}. Retrying…`),
      ),
    h(staleness ? "div.stack.stale" : "div.stack", {}, view.content),
  );
  return h("div.shell", {}, sidebar(session, choice), main);
}

/** @type {(session: Session, choice: Child) => Child} */
function sidebar({ user, role, version, health }, choice) {
  /** @type {Record<string, number>} */
  const counts = { overview: health.problems, tasks: health.tasks };
  const items = MENU.filter(([page]) => page !== "audit" || role === "admin").map(([page, title, path]) => {
    const [count, isCurrent] = [counts[page] ?? 0, [route().page, `${route().page}s`].includes(page)];
    return h(
      "a",
      { href: href(page), "aria-current": isCurrent && "page" },
      icon(path),
      title,
      count > 0 && h("span.count", {}, number(count)),
    );
  });
  const security = health.security === "required" ? "secure" : health.security;
  return h(
    "aside",
    {},
    h("div.brand", {}, h("img", { src: "logo.svg", alt: "" }), "Holdfast"),
    h("nav", {}, items),
    h(
      "p.about",
      { title: health.cluster },
      `Cluster ${health.cluster.slice(0, 8)} · ${security}`,
      h("br"),
      `Version ${version}`,
    ),
    choice,
    account(user, role, () => endSession()),
  );
}
