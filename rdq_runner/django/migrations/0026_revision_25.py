from django.db import migrations

from rdq_runner.django.migrations import InstallSchema


class Migration(migrations.Migration):
    dependencies = (("rdq", "0025_revision_24"),)
    operations = (InstallSchema(25),)
