// The browser's side of the dashboard: it reports events to the WebAssembly program, and carries out its requests. The
// program itself is Rust; see dashboard/src/app.rs.

const page = document.getElementById('page');
const nodes = [page];
const ids = new WeakMap();
const streams = new Map();
const requests = new Map();
/** The timeout of a GET request, in milliseconds. Requests that change something have no timeout. */
const PATIENCE = 30_000;
const RETRY = 1_000;
let program;
/** Aborts the request that waits for the end of a run. */
let waiting;

/** Copies bytes into the memory of the program. */
function write(bytes) {
  const start = program.buffer(bytes.length);
  new Uint8Array(program.memory.buffer, start, bytes.length).set(bytes);
}

const encode = (text) => new TextEncoder().encode(text);

/** Reports an event: copies `text` into the program's memory, and calls the exported function `event` with `numbers`. */
function tell(event, text, ...numbers) {
  write(encode(text));
  program[event](...numbers);
  soon();
}

let isDue = false;
/** Where to scroll to once the next page is shown. */
let scrollDue;
/** What to tell the user when this tab shows the page again, if it is left now. */
let farewell;

/** Schedules one update of the page, however many events arrive before it. */
function soon() {
  if (isDue) return;
  isDue = true;
  // A hidden page gets no animation frames.
  if (document.hidden) setTimeout(turn);
  else requestAnimationFrame(turn);
}

function turn() {
  isDue = false;
  const length = program.turn();
  const text = new Uint8Array(program.memory.buffer, program.output(), length);
  const { changes, effects, ...rest } = JSON.parse(new TextDecoder().decode(text));
  farewell = rest.farewell;
  const follows = () => [...page.querySelectorAll('[data-follow]')];
  const left = new Set(follows().filter((node) => !isAtEnd(node)));
  for (const [kind, id, ...rest] of changes) change[kind](id, ...rest);
  // Output stays scrolled to its end until the user scrolls up.
  follows().filter((node) => !left.has(node)).forEach((node) => node.scrollTop = node.scrollHeight);
  if (scrollDue !== undefined) scrollTo(0, scrollDue);
  scrollDue = undefined;
  for (const effect of effects) perform[effect.type](effect);
}

const isAtEnd = (node) => node.scrollHeight - node.scrollTop - node.clientHeight < 30;

/** The user can change these values, so they are set as properties. All others are set as attributes. */
const PROPERTIES = new Set(['value', 'checked', 'selected']);

const change = {
  /** Creates an element. */
  e(id, tag) {
    const [name, prefix] = tag.split(':').reverse();
    nodes[id] = prefix ? document.createElementNS('http://www.w3.org/2000/svg', name) : document.createElement(name);
    ids.set(nodes[id], id);
  },
  /** Creates a text node. */
  t: (id, text) => nodes[id] = document.createTextNode(text),
  /** Changes the text of a text node. */
  s: (id, text) => nodes[id].data = text,
  /** Sets an attribute. */
  a(id, name, value) {
    const node = nodes[id];
    if (!PROPERTIES.has(name) || !(name in node)) node.setAttribute(name, value);
    else if (name !== 'value') node[name] = true;
    else if (node.value !== value) node.value = value;
  },
  /** Removes an attribute. */
  x(id, name) {
    const node = nodes[id];
    if (PROPERTIES.has(name) && name in node) node[name] = name === 'value' ? '' : false;
    else node.removeAttribute(name);
  },
  /** Inserts a node into `parent` after the node `after`, or as the first child if `after` is not set. */
  p(id, parent, after) {
    nodes[parent].insertBefore(nodes[id], after ? nodes[after].nextSibling : nodes[parent].firstChild);
    if (nodes[id].localName === 'dialog') nodes[id].showModal();
  },
  /** Removes a node. Closing a dialog gives the focus back. */
  r(id) {
    if (nodes[id].localName === 'dialog') nodes[id].close();
    nodes[id].remove();
  },
};

/** Resolves `path` against the page's URL, without any password for a proxy that this URL may contain. */
const address = (path) => new URL(path, location.origin + location.pathname);

/** The request headers. Invisible characters are removed from a pasted token, since `fetch` would refuse them. */
const headersOf = (token) => ({ 'x-tripod-dashboard': '1', ...(token && { 'x-tripod-token': token.replace(/[^!-~]/g, '') }) });

/** Restores the status 401. The server sends a 403 instead, since a 401 makes the browser forget a proxy's password. */
const statusOf = ({ status, headers }) => status === 403 && headers.get('www-authenticate') === 'Bearer' ? 401 : status;

const perform = {
  async request({ request, method, path, body, token }) {
    const begin = performance.now();
    const headers = { ...(body && { 'content-type': 'application/json' }), ...headersOf(token) };
    const answer = { status: 0, text: '', took: undefined };
    const own = new AbortController();
    const timer = method === 'GET' && setTimeout(() => own.abort(), PATIENCE);
    requests.set(request, own);
    try {
      const response = await fetch(address(path), { method, headers, body, signal: own.signal, cache: 'no-store' });
      Object.assign(answer, { status: statusOf(response), text: await response.text() });
      // The time that the server spent on the request, without the time on the network.
      answer.took = response.headers.get('server-timing')?.match(/tripod;dur=([\d.]+)/)?.[1];
    } catch {
      answer.status = 0;
    }
    clearTimeout(timer);
    requests.delete(request);
    tell('answer', answer.text, request, answer.status, Number(answer.took ?? performance.now() - begin));
  },
  async wait({ request, path, token }) {
    // One tab asks for all tabs, or six hidden tabs would use up the connections. Locks need HTTPS or loopback.
    const tabs = navigator.locks && openChannel(`${path} ${token}`);
    if (!tabs) return;
    waiting?.abort();
    const own = waiting = new AbortController();
    let answer = { status: 0, text: '' };
    tabs.addEventListener('message', ({ data }) => {
      answer = data;
      own.abort();
    });
    // Other pages of the host can list lock names, so the name has just enough of the token to tell runs apart.
    await navigator.locks.request(`${path} ${token.slice(0, 6)}`, { signal: own.signal }, async () => {
      answer = await fetchPatiently(path, token, own.signal);
      tabs.postMessage(answer);
    }).catch(() => {});
    tabs.close();
    tell('answer', answer.text, request, answer.status, 0);
  },
  abort: ({ request }) => requests.get(request)?.abort(),
  reload: () => location.reload(),
  async open({ stream, path, token }) {
    perform.close({ stream });
    const own = new AbortController();
    streams.set(stream, own);
    let status = 0;
    try {
      const response = await fetch(address(path), { headers: headersOf(token), signal: own.signal, cache: 'no-store' });
      if (response.ok) await read(stream, own, response.body.getReader());
      status = statusOf(response);
    } catch {
      // The connection is lost. `end_stream` below reports this with the status 0.
    }
    if (streams.get(stream) !== own) return;
    streams.delete(stream);
    tell('end_stream', '', stream, status);
  },
  close({ stream }) {
    const own = streams.get(stream);
    streams.delete(stream);
    own?.abort();
  },
  go: ({ place, is_new }) => is_new ? location.hash = place : location.replace(place),
  keep({ token, is_lasting }) {
    withStore(is_lasting ? 'localStorage' : 'sessionStorage', (store) => store.setItem(TOKEN, token));
    withStore('sessionStorage', (store) => store.setItem(SIGNED_OUT, lastSignOut('localStorage')));
  },
  forget({ token }) {
    PLACES.filter((place) => keptAt(place) === token).forEach(clear);
    if (keptToken()) tell('fall_back', keptToken());
  },
  sign_out() {
    signOut();
    withStore('localStorage', (store) => store.setItem(SIGNED_OUT, Date.now()));
    signOuts?.postMessage(null);
  },
  async copy({ text }) {
    // The clipboard API exists only on secure connections.
    if (navigator.clipboard) return navigator.clipboard.writeText(text);
    const field = Object.assign(document.createElement('textarea'), { value: text });
    page.append(field);
    field.select();
    document.execCommand('copy');
    field.remove();
  },
  title: ({ title }) => document.title = title,
  scroll_to_top: () => scrollDue = 0,
};

/** Repeats a request until the server answers. A status of 500 or more counts as a proxy's answer. Throws if aborted. */
async function fetchPatiently(path, token, signal) {
  for (;;) {
    try {
      const response = await fetch(address(path), { headers: headersOf(token), signal, cache: 'no-store' });
      const text = await response.text();
      if (response.status < 500) return { status: statusOf(response), text };
    } catch (error) {
      if (signal.aborted) throw error;
    }
    await new Promise((done) => setTimeout(done, RETRY));
  }
}

async function read(stream, own, reader) {
  for (;;) {
    const { done, value } = await reader.read();
    if (done || streams.get(stream) !== own) return;
    write(value);
    program.take_chunk(stream);
    soon();
  }
}

/** Calls `use` with `window[name]`, such as `localStorage`. Returns null if the browser blocks that feature. */
function withStore(name, use) {
  try {
    return use(window[name]);
  } catch {
    return null;
  }
}

/** A browser that blocks storage may refuse a channel too. */
const openChannel = (name) => withStore('BroadcastChannel', (Channel) => new Channel(name));

/** A proxy may have several servers under one host name, so each path has its own token. */
const TOKEN = `tripod-token ${address('.').pathname}`;
/** The places where a token may be stored; the first token found is used. */
const PLACES = [['sessionStorage', TOKEN], ['localStorage', TOKEN]];
const keptAt = ([name, key]) => withStore(name, (store) => store.getItem(key));
const keptToken = () => PLACES.map(keptAt).find(Boolean) ?? '';
const clear = ([name, key]) => withStore(name, (store) => store.removeItem(key));
/** The storage key for the time of the last sign-out. Each tab keeps the value that it saw when it signed in. */
const SIGNED_OUT = `tripod-signed-out ${address('.').pathname}`;
const lastSignOut = (name) => keptAt([name, SIGNED_OUT]) ?? '';

function signOut() {
  PLACES.forEach(clear);
  tell('sign_out', '');
}

/** The value that is reported with an element's action: the state of a checkbox, or the text of a field. */
const valueOf = (node) => node.type === 'checkbox' ? String(node.checked) : node.value ?? '';

for (const event of ['click', 'input', 'change', 'submit', 'cancel']) {
  // Not all of these events bubble, so listen in the capture phase.
  page.addEventListener(event, (happened) => {
    const { target, detail } = happened;
    // The first click may have changed the button, or put another one in its place.
    if (event === 'click' && detail > 1 && target.closest('button')) return happened.preventDefault();
    // The × of a search field empties it without a change event.
    const isCleared = event === 'input' && target.type === 'search' && !target.value;
    const node = target.closest(isCleared ? '[data-input], [data-change]' : `[data-${event}]`);
    if (!node) return;
    if (event !== 'input' && event !== 'change') happened.preventDefault();
    tell('act_on', valueOf(node), ids.get(node));
  }, true);
}

/** The pointer's position on a plot, in thousandths of the plot's width; -1 if the pointer is not on a plot. */
let pointed = -1;
for (const event of ['pointermove', 'pointerdown', 'pointerleave']) {
  page.addEventListener(event, ({ target, clientX, pointerType }) => {
    // Keep showing the values when a finger is lifted, since the finger was covering them.
    if (event === 'pointerleave' && pointerType === 'touch') return;
    const area = target.closest('.plot .area')?.getBoundingClientRect();
    const place = area ? Math.round(1000 * Math.max(0, Math.min(1, (clientX - area.left) / area.width))) : -1;
    if (place === pointed) return;
    page.style.setProperty('--pointer', `${place / 10}%`);
    tell('point', '', pointed = place);
  });
}

// Over HTTP/1, all windows of a host share six connections, and one must stay free for requests. So the windows tell
// each other how many streams they have, and the least recently used windows close their streams.
const STREAMS_MAX = 5;
/** A window that has sent no message for this many milliseconds is assumed to be closed. */
const SILENCE_MAX = 5_000;
const isMultiplexed = /^h[23]/.test(performance.getEntriesByType('navigation')[0]?.nextHopProtocol);
const windows = isMultiplexed ? null : openChannel('tripod-streams');
const otherWindows = new Map();
const windowId = Math.random();
let usedAt = 0;
let streamsWanted = 0;
let isCrowdedOut = false;

function shareStreams() {
  const now = performance.now();
  let taken = waiting ? 1 : 0;
  for (const [id, other] of otherWindows) {
    if (now - other.heardAt > SILENCE_MAX) otherWindows.delete(id);
    else if (other.usedAt > usedAt) taken += other.count;
  }
  if (!isCrowdedOut) streamsWanted = streams.size;
  const lacksRoom = streamsWanted > 0 && taken + streamsWanted > STREAMS_MAX;
  if (lacksRoom !== isCrowdedOut) tell('set_crowded_out', '', Number(lacksRoom));
  isCrowdedOut = lacksRoom;
  windows?.postMessage({ id: windowId, usedAt, count: isCrowdedOut || document.hidden ? 0 : streamsWanted });
}

function noteUse() {
  // The clock may have been set back. The ID, which is below 1, breaks ties.
  usedAt = Math.max(Date.now(), ...[...otherWindows.values()].map((other) => other.usedAt)) + windowId;
  shareStreams();
}

const imports = { browser: { offset_minutes: (ms) => -new Date(ms).getTimezoneOffset() } };
const load = async () => WebAssembly.instantiateStreaming(fetch(new URL('tripod.wasm', import.meta.url)), imports);
const { instance } = await load().catch((error) => {
  const reason = globalThis.WebAssembly ? `cannot be loaded (${error.message})` : 'needs WebAssembly';
  page.textContent = `This page ${reason}. "tripod top" shows the same in a terminal.`;
  throw error;
});
program = instance.exports;
page.replaceChildren();
// A tab that was closed, or showed another site, has missed the message of a sign-out.
if (lastSignOut('sessionStorage') !== lastSignOut('localStorage')) {
  PLACES.filter(([name]) => name === 'sessionStorage').forEach(clear);
}
const signOuts = openChannel(SIGNED_OUT);
signOuts?.addEventListener('message', signOut);
const tellVisible = () => tell('set_visible', '', Date.now(), Number(!document.hidden));
// A page that was opened in the background needs no connection yet.
if (document.hidden) tellVisible();
tell('start', location.hash + keptToken(), Date.now(), encode(location.hash).length);
const FAREWELL = ['sessionStorage', `tripod-farewell ${address('.').pathname}`];
if (keptAt(FAREWELL)) tell('notify', keptAt(FAREWELL));
clear(FAREWELL);
addEventListener('pagehide', () => farewell && withStore(FAREWELL[0], (store) => store.setItem(FAREWELL[1], farewell)));
noteUse();
addEventListener('click', noteUse);
windows?.addEventListener('message', ({ data }) => otherWindows.set(data.id, { ...data, heardAt: performance.now() }));
setInterval(() => {
  tell('tick', '', Date.now());
  if (!document.hidden) shareStreams();
}, 1000);
// The browser would restore scrolling before the page is drawn. History entries that were shown before have a state.
history.scrollRestoration = 'manual';
history.replaceState(true, '');
const scrolls = new Map();
addEventListener('hashchange', ({ oldURL, newURL }) => {
  scrolls.set(oldURL, scrollY);
  if (history.state) scrollDue = scrolls.get(newURL);
  else if (oldURL.split('?')[0] !== newURL.split('?')[0]) scrollDue = 0;
  history.replaceState(true, '');
  tell('go_to', location.hash);
});
// The browser may cache a page that the user has left, so close its connections, which are scarce.
addEventListener('pagehide', () => [...streams.values(), waiting].forEach((own) => own?.abort()));
document.addEventListener('visibilitychange', () => {
  // An animation frame that was requested before the page was hidden may never come.
  isDue = false;
  tellVisible();
  noteUse();
});
