// The browser's side of the dashboard: it reports what happens to the program, and does what that asks for.
// The program itself is Rust; see crates/tripod-web/src/app.rs.

const page = document.getElementById('page');
const nodes = [page];
const ids = new WeakMap();
const streams = new Map();
const requests = new Map();
/** How long a question may take, in milliseconds. A change may take longer. */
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

/** Tells the program what has happened: a function of its own, a text, and numbers. */
function tell(event, text, ...numbers) {
  write(encode(text));
  program[event](...numbers);
  soon();
}

let isDue = false;
/** Where to scroll to once the next page is shown. */
let scrollDue;

/** Updates the page once, however much has happened. */
function soon() {
  if (isDue) return;
  isDue = true;
  // A hidden page has no frames.
  if (document.hidden) setTimeout(turn);
  else requestAnimationFrame(turn);
}

function turn() {
  isDue = false;
  const length = program.turn();
  const text = new Uint8Array(program.memory.buffer, program.output(), length);
  const { changes, effects } = JSON.parse(new TextDecoder().decode(text));
  const follows = () => [...page.querySelectorAll('[data-follow]')];
  const left = new Set(follows().filter((node) => !isAtEnd(node)));
  for (const [kind, id, ...rest] of changes) change[kind](id, ...rest);
  // Output stays at its end until somebody scrolls up.
  follows().filter((node) => !left.has(node)).forEach((node) => node.scrollTop = node.scrollHeight);
  if (scrollDue !== undefined) scrollTo(0, scrollDue);
  scrollDue = undefined;
  for (const effect of effects) perform[effect.type](effect);
}

const isAtEnd = (node) => node.scrollHeight - node.scrollTop - node.clientHeight < 30;

/** What the user may have changed since is set as a property, and the rest as an attribute. */
const PROPERTIES = new Set(['value', 'checked', 'selected']);

const change = {
  /** Creates an element. */
  e(id, tag) {
    const [name, prefix] = tag.split(':').reverse();
    nodes[id] = prefix ? document.createElementNS('http://www.w3.org/2000/svg', name) : document.createElement(name);
    ids.set(nodes[id], id);
  },
  /** Creates a text. */
  t: (id, text) => nodes[id] = document.createTextNode(text),
  /** Changes a text. */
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
  /** Places a node behind another, or first. */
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

/** An address below that of the page. A password in that one, which a proxy may want, must not be in it. */
const address = (path) => new URL(path, location.origin + location.pathname);

/** A pasted token may have invisible characters, with which `fetch` would send nothing at all. */
const headersOf = (token) => ({ 'x-tripod-dashboard': '1', ...(token && { 'x-tripod-token': token.replace(/[^!-~]/g, '') }) });

/** The server sends its 401 as a 403 with a challenge, or the browser would forget the password of a proxy. */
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
      // What it has cost the server, without the time on the line.
      answer.took = response.headers.get('server-timing')?.match(/tripod;dur=([\d.]+)/)?.[1];
    } catch {
      answer.status = 0;
    }
    clearTimeout(timer);
    requests.delete(request);
    tell('answer', answer.text, request, answer.status, Number(answer.took ?? performance.now() - begin));
  },
  async wait({ request, path, token }) {
    // One tab asks for all, or six hidden ones would use up the connections. Only HTTPS and loopback have locks.
    const tabs = navigator.locks && openChannel(`${path} ${token}`);
    if (!tabs) return;
    waiting?.abort();
    const own = waiting = new AbortController();
    let answer = { status: 0, text: '' };
    tabs.addEventListener('message', ({ data }) => {
      answer = data;
      own.abort();
    });
    // Other pages of the host can list the names of locks, so this has only enough of the token to tell runs apart.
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
      // The connection is lost, which the end says as well.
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
    // The clipboard is there only on secure connections.
    if (navigator.clipboard) return navigator.clipboard.writeText(text);
    const field = Object.assign(document.createElement('textarea'), { value: text });
    page.append(field);
    field.select();
    document.execCommand('copy');
    field.remove();
  },
  title: ({ title }) => document.title = title,
};

/** Repeats a request until the server answers it; a status from 500 is that of a proxy. Throws if it is aborted. */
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

/** Uses a store of the browser, which may be blocked. */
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
/** Where a token may be; the first counts. Earlier versions have stored it without the path. */
const PLACES = [TOKEN, 'tripod-token'].flatMap((key) => [['sessionStorage', key], ['localStorage', key]]);
const keptAt = ([name, key]) => withStore(name, (store) => store.getItem(key));
const keptToken = () => PLACES.map(keptAt).find(Boolean) ?? '';
const clear = ([name, key]) => withStore(name, (store) => store.removeItem(key));
/** The time of the last sign-out. A tab keeps the value from when it signed in. */
const SIGNED_OUT = `tripod-signed-out ${address('.').pathname}`;
const lastSignOut = (name) => keptAt([name, SIGNED_OUT]) ?? '';

function signOut() {
  PLACES.forEach(clear);
  tell('sign_out', '');
}

/** What an element has to say besides its action. */
const valueOf = (node) => node.type === 'checkbox' ? String(node.checked) : node.value ?? '';

for (const event of ['click', 'input', 'change', 'submit', 'cancel']) {
  // Not all of these bubble, but all are seen on their way down.
  page.addEventListener(event, (happened) => {
    const node = happened.target.closest(`[data-${event}]`);
    if (!node) return;
    if (event !== 'input' && event !== 'change') happened.preventDefault();
    tell('act_on', valueOf(node), ids.get(node));
  }, true);
}

/** Where the pointer is on a plot, in thousandths of its width; -1 if it is on none. */
let pointed = -1;
for (const event of ['pointermove', 'pointerdown', 'pointerleave']) {
  page.addEventListener(event, ({ target, clientX, pointerType }) => {
    // The values stay when a finger is lifted, since it has covered them.
    if (event === 'pointerleave' && pointerType === 'touch') return;
    const area = target.closest('.plot .area')?.getBoundingClientRect();
    const place = area ? Math.round(1000 * Math.max(0, Math.min(1, (clientX - area.left) / area.width))) : -1;
    if (place === pointed) return;
    page.style.setProperty('--pointer', `${place / 10}%`);
    tell('point', '', pointed = place);
  });
}

// Over HTTP/1, a browser has six connections for all windows of a host, and requests need one of them. So the windows
// tell each other how many streams they have, and those that were used longest ago give theirs up.
const STREAMS_MAX = 5;
/** A window that has said nothing for this many milliseconds is gone. */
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
noteUse();
addEventListener('click', noteUse);
windows?.addEventListener('message', ({ data }) => otherWindows.set(data.id, { ...data, heardAt: performance.now() }));
setInterval(() => {
  tell('tick', '', Date.now());
  if (!document.hidden) shareStreams();
}, 1000);
// The browser would scroll before the page is there. Entries of the history that were shown before have a state.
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
// The browser may keep a page that was left, with its connections, of which there are few.
addEventListener('pagehide', () => [...streams.values(), waiting].forEach((own) => own?.abort()));
document.addEventListener('visibilitychange', () => {
  // A frame that was due may never come.
  isDue = false;
  tellVisible();
  noteUse();
});
