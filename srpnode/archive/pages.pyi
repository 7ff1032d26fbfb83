from srpnode.archive.cores import Answers, Question
from srpnode.archive.reading import Entry, Stored, View

SHORT_LOOKS: int
LONG_LOOKS: int
SEARCHES_PER_SECOND: int
SEARCHES_PER_ADDRESS: int

class Pages:
    def answer(self, view: View, question: Question, *, may_wait: bool) -> Answers | None: ...
    def screen(self, view: View, entries: list[Entry]) -> list[Entry]: ...

def send_to_memory(question: Question) -> Answers: ...
def copy_packet(view: View, stored: Stored, is_last_hop: bool) -> bytes: ...
