"""The geo commands for the Generator of random_commands.py, which is `g`.

Searches use only the sets that GEOADD has filled. Their places are random, so no two have the same distance, for which
the order would be arbitrary. They stay away from the poles, near which Redis misses members.
"""

from tests.redis.random_collections import NO_FLOATS, choose, count, fields, optional, options, rarely, word

GEO_SETS = [b"places:1", b"places:\xff"]
METRES_OF = {"M": 1, "KM": 1000, "FT": 0.3048, "MI": 1609.34}
METRES_PER_DEGREE = 111_000


class Region:
    """The square in which all places of one seed lie. It may cross the equator, or the meridians 0 and 180."""

    def __init__(self, g):
        self.longitude = g.pick(0, 180, g.random.uniform(-180, 180))
        self.latitude = g.pick(0, g.random.uniform(-55, 55))
        self.degrees = g.pick(0.01, 0.3, 5)  # From the middle to the edge.


def point(g):
    longitude, latitude = (middle + g.random.uniform(-1, 1) * g.region.degrees
                           for middle in (g.region.longitude, g.region.latitude))
    valid = [(longitude + 180) % 360 - 180, latitude]
    return rarely(g, valid, [180.001, 0], [0, -85.06], ["inf", 0], [g.pick(*NO_FLOATS), 0], [0, g.pick(*NO_FLOATS)])


def lengths(g, number):
    """Returns a radius, or a width and a height, and then the unit."""
    unit = word(g, *METRES_OF)
    longest = (1 + number) * g.region.degrees * METRES_PER_DEGREE / METRES_OF.get(unit.upper(), 1)
    return [*(rarely(g, g.random.uniform(0, longest), 0, -1, "abc") for _ in range(number)), unit]


def geo_words(g):
    def key():
        return g.pick(*GEO_SETS)

    def source():
        return rarely(g, key(), b"places:missing", b"visitors:1")  # The last one is a string, or missing.

    def shown(*more):
        """A search with ANY stores nothing, because its result is arbitrary."""
        any_count = [] if more else [["COUNT", count(g), "ANY"], "ANY"]
        details = ["WITHDIST", "WITHHASH", "WITHCOORD"] if not more or g.chance(0.1) else []
        choices = [*details, "ASC", "DESC", ["COUNT", count(g)], *any_count[:g.pick(0, 0, 1, 2)], *more]
        return options(g, *choices) + options(g, *choices)

    def radius_options():
        return g.pick(shown(), shown(["STORE", g.key()], ["STOREDIST", g.key()]))

    def area():
        centres = [["FROMMEMBER", g.field()], ["FROMLONLAT", *point(g)]]
        shapes = [["BYRADIUS", *lengths(g, 1)], ["BYBOX", *lengths(g, 2)]]
        parts = [*rarely(g, [g.pick(*centres)], [], centres), *rarely(g, [g.pick(*shapes)], [], shapes)]
        g.random.shuffle(parts)
        return [each for name, *arguments in parts for each in (word(g, name), *arguments)]

    def places():
        return g.some(lambda: [*point(g), g.pick(g.field(), g.random.randrange(100))], 1, 6)

    return choose(g, {
        "GEOADD " * 5: lambda: [key(), *places()],
        "GEOADD " * 2: lambda: [key(), *options(g, "NX", "XX", "CH"), *places()],
        "GEOPOS GEOHASH": lambda: [source(), *fields(g)],
        "GEODIST": lambda: [source(), g.field(), g.field(), *optional(g, word(g, *METRES_OF))],
        "GEOSEARCH GEOSEARCH GEOSEARCH": lambda: [source(), *area(), *shown(*rarely(g, [], ["STOREDIST"]))],
        "GEOSEARCHSTORE": lambda: [g.key(), source(), *area(), *shown("STOREDIST")],
        "GEORADIUS GEORADIUS_RO": lambda: [source(), *point(g), *lengths(g, 1), *radius_options()],
        "GEORADIUSBYMEMBER GEORADIUSBYMEMBER_RO": lambda: [source(), g.field(), *lengths(g, 1), *radius_options()],
        "ZREM": lambda: [key(), *fields(g)],
    })
