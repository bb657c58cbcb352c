// Shows the state of the replicas at the event that the reader has selected.

function followReplicaCursor() {
  const rows = [...document.querySelectorAll("#replicas .events tbody tr")];
  const states = [...document.querySelectorAll("#replicas .replica-states > div")];

  for (const row of rows) {
    const select = () => {
      for (const [index, other] of rows.entries()) {
        other.classList.toggle("selected", other === row);
        states[index].toggleAttribute("hidden", other !== row);
      }
    };
    row.addEventListener("focus", select);
    row.addEventListener("mouseenter", select);
  }
}

followReplicaCursor();
