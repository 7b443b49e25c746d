"""A Wagtail site in PostgreSQL, for an old and a new release of Wagtail.

application.py PORT USER work        does what editors do
application.py PORT USER COMMAND…    runs a command of Django, such as `migrate`

The database is `shop` on this machine, and the password is in PGPASSWORD.
"""

import sys
import uuid

import django
import wagtail
from django.conf import settings
from django.core.management import call_command

CORE = "wagtail" if wagtail.VERSION[0] >= 3 else "wagtail.core"
PARTS = [
    "admin",
    "contrib.forms",
    "contrib.redirects",
    "contrib.search_promotions",
    "documents",
    "embeds",
    "images",
    "search",
    "sites",
    "snippets",
    "users",
]
DJANGO_PARTS = ["admin", "auth", "contenttypes", "messages", "sessions", "staticfiles"]

# Django takes this module as the site's list of URLs.
urlpatterns = []


def configure(port: str, user: str) -> None:
    database = {"NAME": "shop", "HOST": "127.0.0.1", "PORT": port, "USER": user}
    settings.configure(
        DATABASES={"default": {"ENGINE": "django.db.backends.postgresql", **database}},
        INSTALLED_APPS=[
            *(f"wagtail.{part}" for part in PARTS),
            CORE,
            "taggit",
            *(f"django.contrib.{part}" for part in DJANGO_PARTS),
        ],
        DEFAULT_AUTO_FIELD="django.db.models.AutoField",
        ROOT_URLCONF=__name__,
        SECRET_KEY="only for tests",
        STATIC_URL="/static/",
        USE_TZ=True,
        WAGTAILSEARCH_BACKENDS={"default": {"BACKEND": "wagtail.search.backends.database"}},
    )
    django.setup()


def work() -> None:
    from django.apps import apps
    from django.contrib.sessions.backends.db import SessionStore

    def create(model: str, **fields):
        return apps.get_model(model).objects.create(**fields)

    page_model = apps.get_model("wagtailcore.Page")
    home = page_model.objects.get(depth=2)
    for number in range(6):
        name = uuid.uuid4().hex[:12]
        user = create("auth.User", username=name, first_name="Zoë 张", is_superuser=True)
        user.groups.add(1 + number % 2)
        create("wagtailusers.UserProfile", user=user)
        SessionStore().create()

        page = home.add_child(instance=page_model(title=f"«{name}»", slug=name, owner=user))
        page.save_revision(user=user, log_action=True).publish(user=user)
        page.refresh_from_db()
        page.title += " 🐦"
        page.save_revision(user=user, log_action=True)
        create("wagtailcore.Comment", page=page, user=user, text="Shorter?", contentpath="title")
        create("wagtailforms.FormSubmission", page=page, form_data='{"price": 9.90}')
        create("wagtailredirects.Redirect", old_path=f"/{name}", redirect_page=page)
        create("wagtailembeds.Embed", url=f"https://example.com/{name}", hash=name, type="link")

        image = create("wagtailimages.Image", title=name, file="a.png", width=4, height=3)
        image.tags.add("bird", name)
        create("wagtaildocs.Document", title=name, file="a.pdf", uploaded_by_user=user)
        if number % 3 == 2:
            page.delete()
            home.refresh_from_db()


if __name__ == "__main__":
    _, port, user, command, *arguments = sys.argv
    configure(port, user)
    if command == "work":
        work()
    else:
        call_command(command, *arguments, verbosity=0)
