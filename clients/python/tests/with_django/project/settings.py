import os

SECRET_KEY = "only for tests"
USE_TZ = True
ROOT_URLCONF = "shop.urls"
INSTALLED_APPS = ["shop", "tenure.django"]

file = os.path.join(os.environ["FOLDER"], "shop.db")
DATABASES = {"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": file, "TEST": {"NAME": file}}}

TENURE = {
    "PREFIX": "team/",
    "OPTIONS": {"*.decline": {"retries": 1, "backoff": 0.01}},
}
