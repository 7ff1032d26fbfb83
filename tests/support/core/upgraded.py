"""A server in virtual time whose first start finds the cache files of an old release."""

from tests.support.core.archived import Server
from tests.support.core.walker import FIRST_VISIT, INCOMPLETE, Walker
from tests.support.core.world import SUB


class Upgraded(Server):
    """caches: the content of each identity's file, by name

    While it `is_held`, the archive commits only in step().
    """

    def __init__(self, caches, is_held=False, **settings):
        self._is_held = True
        super().__init__(on_disk=True, **settings)
        self.put_caches(caches)
        if not is_held:
            self.release()

    def put_caches(self, caches):
        for name, content in caches.items():
            (self.folder / f"{name}.cache").write_bytes(content)

    def list_caches(self):
        return sorted(path.name for path in self.folder.glob("*.cache*"))

    def save(self):
        if not self._is_held:
            super().save()

    def step(self, commits=1):
        for _ in range(commits):
            self.archive.write()

    def release(self):
        self._is_held = False
        self.save()

    def is_told(self, room=SUB, last_visit_s=None):
        """Whether a reader learns that events may be missing."""
        walker = Walker(self, subcluster=room)
        if last_visit_s is None:
            return walker.request(flags=FIRST_VISIT).reach_s == INCOMPLETE
        return walker.request(last_visit_s).reach_s > last_visit_s
