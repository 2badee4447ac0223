"""Chooses the mutations that a history tries, from what the other histories of its application have found."""

from random import Random

from faults.mutations import Mutation

# After this many harmless mutations, a history takes a known fault if there is one.
EXPLORATIONS = 2


class Candidates:
    def __init__(self) -> None:
        # By description: whether the mutation broke the application.
        self._is_fault: dict[str, bool] = {}

    def note(self, mutation: Mutation, is_fault: bool) -> None:
        self._is_fault[mutation.description] = is_fault

    def known_faults(self, mutations: list[Mutation]) -> list[Mutation]:
        return [it for it in mutations if self._is_fault.get(it.description)]

    def choose(self, mutations: list[Mutation], attempt: int, random: Random) -> Mutation:
        """Favors small objects, since a workload has far more mutations than a Service or a Secret."""
        untried = [it for it in mutations if it.description not in self._is_fault]
        known = self.known_faults(mutations)
        choices = (untried or known if attempt < EXPLORATIONS else known or untried) or mutations
        positions = [it.position for it in choices]
        return random.choices(choices, [positions.count(it) ** -0.5 for it in positions])[0]
