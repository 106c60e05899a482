"""Search the institution's drug tables by the beginnings of words, such as `amox 500`."""

from __future__ import annotations

import heapq
import re
import unicodedata
from typing import Final

import msgspec

from consilium.formats import terminology

_WORD: Final = re.compile(r"\d+(?:\.\d+)?|[^\W\d_]+")
_SYSTEM_URLS: Final = {
    terminology.ATC: "http://www.whocc.no/atc",
    terminology.GTIN: "https://www.gs1.org/gtin",
    terminology.NDC: "http://hl7.org/fhir/sid/ndc",
    terminology.PZN: "http://fhir.de/CodeSystem/ifa/pzn",
    terminology.RXNORM: "http://www.nlm.nih.gov/research/umls/rxnorm",
    terminology.SNOMED: "http://snomed.info/sct",
}


class Product(msgspec.Struct, frozen=True):
    """A drug that can be prescribed. `name` includes its strength, and `system` is a URL if the table's is known."""

    name: str
    system: str
    code: str
    form: str


class DrugIndex:
    """The products of all drug tables. Of two with the same name and form, the newer table wins. This blocks."""

    def __init__(self, tables: terminology.Tables) -> None:
        products: dict[tuple[str, str], tuple[str, Product]] = {}
        for table in reversed(tables.tables):
            for drug in table.drugs if isinstance(table, terminology.DrugTable) else ():
                if name := _name_of(drug):
                    ingredients = [ingredient for ingredient in drug.ingredients if "|" not in ingredient]
                    search_text = " " + " ".join(_words(" ".join((name, drug.form, *ingredients))))
                    product = Product(name, _system_url(drug.system), drug.code, drug.form)
                    products.setdefault((name.casefold(), drug.form.casefold()), (search_text, product))
        self._products = list(products.values())

    def search(self, text: str, limit: int) -> list[Product]:
        """Return the products that have a word beginning with each word of the text.

        Names that begin with the first word come first, and then short names, so combination products come last.
        """
        prefixes = [f" {word}" for word in _words(text)]
        matches = (
            (not search_text.startswith(prefixes[0]), len(product.name), product.name, position)
            for position, (search_text, product) in enumerate(self._products)
            if prefixes and all(prefix in search_text for prefix in prefixes)
        )
        return [self._products[position][1] for *_, position in heapq.nsmallest(limit, matches)]


def _name_of(drug: terminology.Drug) -> str:
    """Return a drug's name with its strength, which a table may give in the name or in a column of its own."""
    name_words = _words(drug.name)
    has_strength = all(word in name_words for word in _words(drug.strength) if word[0].isdigit())
    return drug.name if has_strength or not drug.name else f"{drug.name} {drug.strength}"


def _system_url(system: str) -> str:
    return system if ":" in system else _SYSTEM_URLS.get(terminology.system_name(system), system)


def _words(text: str) -> list[str]:
    letters = unicodedata.normalize("NFKD", text.casefold())
    return _WORD.findall("".join(letter for letter in letters if not unicodedata.combining(letter)))
