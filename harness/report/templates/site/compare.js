// Shows the two runs that the address names: #a=BATCH/RUN&b=BATCH/RUN.
const data = JSON.parse(document.getElementById("runs").textContent);
const batches = new Map(data.batches.map(([id, label, packed]) => [id, { label, packed }]));
const heads = [...document.querySelectorAll("[data-run]")];
const same = (a, b, names) => names.every((name) => a[name] === b?.[name]);

async function unpack(id) {
  const bytes = Uint8Array.from(atob(batches.get(id).packed), (letter) => letter.charCodeAt(0));
  const stream = new Response(bytes).body.pipeThrough(new DecompressionStream("deflate"));
  const runs = Object.entries(await new Response(stream).json());
  return runs.sort(([, a], [, b]) => a.Cell.localeCompare(b.Cell) || a.Seed - b.Seed);
}

// Finds a run. If `name` names only a batch, the choice falls on the run that is most `like` another.
async function find(name, like) {
  const [wanted, id] = name.split("/");
  const batch = batches.has(wanted) ? wanted : data.batches[0][0];
  const runs = await unpack(batch);
  const [run, facts] =
    runs.find(([each]) => each === id) ??
    runs.find(([, each]) => same(each, like, ["Cell", "Seed"])) ??
    runs.find(([, each]) => same(each, like, ["Cell"])) ??
    runs[0];
  const missing = batch !== wanted || (id !== undefined && id !== run);
  return { batch, runs, facts, missing, name: `${batch}/${run}` };
}

// Returns the batch of the same kind before this one, or else this one.
function earlier(id) {
  const kind = (each) => batches.get(each).label.split(" ")[0], ids = [...batches.keys()];
  return ids.slice(ids.indexOf(id) + 1).find((each) => kind(each) === kind(id)) ?? id;
}

function drawHead(head, side) {
  const [batch, run] = head.querySelectorAll("select"), link = head.querySelector("a");
  batch.value = side.batch;
  run.replaceChildren();
  for (const [id, facts] of side.runs) {
    run.add(new Option(`${facts.Cell}, seed ${facts.Seed}: ${facts.Verdict}`, `${side.batch}/${id}`));
  }
  run.value = side.name;
  link.removeAttribute("href");
  if (data.pages.includes(side.name)) link.href = `runs/${side.name}/report.html`;
  link.textContent = link.href ? "The run's page" : "Only this summary is kept";
}

function drawRows(left, right) {
  const body = document.querySelector(".sides tbody");
  body.replaceChildren();
  for (const name of Object.keys({ ...left, ...right }).filter((each) => left[each] || right[each])) {
    const row = body.insertRow();
    row.classList.toggle("differs", name in left && name in right && left[name] !== right[name]);
    row.append(Object.assign(document.createElement("th"), { scope: "row", textContent: name }));
    for (const facts of [left, right]) row.insertCell().textContent = (facts[name] ?? "not recorded") || "-";
  }
}

let sides = [], pending = Promise.resolve();

// Unpacking takes time, so changes wait for each other.
function change(choose) {
  pending = pending.then(choose).then(() => {
    heads.forEach((head, number) => drawHead(head, sides[number]));
    drawRows(sides[0].facts, sides[1].facts);
    const missing = sides.some((side) => side.missing);
    document.querySelector("output").value = missing ? "The index lacks the run in the address, so this is another run." : "";
    for (const control of document.querySelectorAll("[hidden]")) control.hidden = false;
  });
}

async function followAddress() {
  const named = new URLSearchParams(location.hash.slice(1));
  const right = await find(named.get("b") ?? heads[1].dataset.run);
  const left = named.get("a") ?? (named.has("b") ? earlier(right.batch) : heads[0].dataset.run);
  sides = [await find(left, right.facts), right];
}

heads.forEach((head, number) => {
  for (const [id, { label }] of batches) head.querySelector("select").add(new Option(label, id));
  head.addEventListener("change", ({ target: { value } }) => change(async () => {
    sides[number] = await find(value, sides[number].facts);
    history.replaceState(null, "", `#a=${sides[0].name}&b=${sides[1].name}`);
  }));
});
addEventListener("hashchange", () => change(followAddress));
change(followAddress);
