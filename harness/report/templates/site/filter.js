// Filters a table by state and by text. The address keeps the choice, so that it survives a reload.
for (const filters of document.querySelectorAll(".filters")) {
  const rows = [...document.querySelectorAll("tr[data-state]")];
  const radios = [...filters.querySelectorAll("[type=radio]")];
  const search = filters.querySelector("[type=search]");
  const chosen = () => radios.find((radio) => radio.checked).value;

  const apply = () => {
    const state = chosen(), words = search.value.toLowerCase().split(/\s+/);
    for (const row of rows) {
      const text = row.textContent.toLowerCase();
      row.hidden = (state && row.dataset.state !== state) || !words.every((word) => text.includes(word));
    }
    const shown = rows.filter((row) => !row.hidden).length;
    filters.querySelector("output").value = shown < rows.length ? `${shown} of ${rows.length} rows` : "";
  };

  filters.addEventListener("input", () => {
    apply();
    history.replaceState(null, "", `?${new URLSearchParams({ state: chosen(), text: search.value })}`);
  });
  const query = new URLSearchParams(location.search);
  (radios.find((radio) => radio.value === query.get("state")) ?? radios[0]).checked = true;
  search.value = query.get("text") ?? "";
  filters.hidden = false;
  apply();
}
